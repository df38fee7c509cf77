{{- with .Values.route.main }}
{{- if .enabled }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "varve.name" $ }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .hostnames }}
  hostnames:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  parentRefs:
    {{- required "route.main.parentRefs must name a gateway" .parentRefs | toYaml | nindent 4 }}
  rules:
    - backendRefs:
        - name: {{ include "varve.name" $ }}
          port: 9009
{{- end }}
{{- end }}
