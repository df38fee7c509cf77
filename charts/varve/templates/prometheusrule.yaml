{{- if include "varve.monitored" (list . .Values.defaultRules.create "PrometheusRule") }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "varve.name" . }}
  labels:
    {{- include "varve.monitorLabels" . | nindent 4 }}
spec:
  {{- $path := "docs/operations/runbooks.md" }}
  {{- $url := .Values.defaultRules.runbookUrl | default $path }}
  {{- .Files.Get "alerts.yaml" | replace $path $url | fromYaml | toYaml | nindent 2 }}
{{- end }}
