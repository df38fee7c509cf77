{{- with .Values.rules.files }}
# Separate from the configuration, because each ConfigMap is limited to 1 MiB.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "varve.name" $ }}-rule-files
  labels:
    {{- include "varve.labels" $ | nindent 4 }}
data:
  {{- range $name, $file := . }}
  {{ $name }}.yaml: |
    {{- pick $file "groups" | toYaml | nindent 4 }}
  {{- end }}
{{- end }}
