{{- if include "varve.monitored" (list . .Values.defaultRules.create "PrometheusRule") }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "varve.name" . }}
  labels:
    {{- include "varve.monitorLabels" . | nindent 4 }}
spec:
  {{- $placeholder := "https://docs.example.org/varve/operations/runbooks.html" }}
  {{- $runbooks := .Values.defaultRules.runbookUrl | default $placeholder }}
  {{- .Files.Get "alerts.yaml" | replace $placeholder $runbooks | fromYaml | toYaml | nindent 2 }}
{{- end }}
