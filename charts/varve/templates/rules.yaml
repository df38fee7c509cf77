{{- if .Values.rules.files }}
# Separate from the configuration, because each ConfigMap is limited to 1 MiB.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "varve.name" . }}-rule-files
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
data:
  {{- include "varve.ruleFiles" . | trim | nindent 2 }}
{{- end }}
