{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "varve.name" . }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/part-of: varve
      app.kubernetes.io/instance: {{ .Release.Name }}
  policyTypes: [Ingress]
  ingress:
    # Pods of all releases in this namespace may be one cluster, as those of several zones are.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/part-of: varve
      ports:
        - port: grpc
    - ports:
        - port: http
        {{- with dig "federation" "store_api" "listen" "" .Values.config }}
        - port: {{ splitList ":" . | last }}
        {{- end }}
{{- end }}
