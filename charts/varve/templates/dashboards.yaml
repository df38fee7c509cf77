{{- if .Values.grafana.dashboards }}
# Grafana's sidecar loads ConfigMaps with the label grafana_dashboard.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "varve.name" . }}-dashboard
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  {{ include "varve.name" . }}.json: |
    {{- .Files.Get "dashboard.json" | trim | nindent 4 }}
{{- end }}
