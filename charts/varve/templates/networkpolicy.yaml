{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "varve.name" . }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/part-of: varve
      app.kubernetes.io/instance: {{ .Release.Name }}
  policyTypes: [Ingress]
  ingress:
    # Allow all Varve releases in this namespace, because nodes can move between releases.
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
        {{- range concat .Values.extraContainers .Values.initContainers }}
        {{- range .ports }}
        - {port: {{ int .containerPort }}, protocol: {{ .protocol | default "TCP" }}}
        {{- end }}
        {{- end }}
{{- end }}
