{{- if .Values.grafana.datasources }}
# Grafana's sidecar loads ConfigMaps with the label grafana_datasource.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "varve.name" . }}-datasources
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
    grafana_datasource: "1"
data:
  {{ include "varve.name" . }}.yaml: |
    {{- .Files.Get "datasources.yaml" | replace "http://varve:9009" (include "varve.queryUrl" .) | trim | nindent 4 }}
{{- end }}
