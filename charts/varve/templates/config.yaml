{{- /* `helm template` does not print NOTES.txt. */}}
{{- include "varve.monitoringWarnings" . | replace "\n" "\n# " }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "varve.name" . }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
data:
  {{- include "varve.configFiles" . | nindent 2 }}
  {{- if or (.Values.import).enabled (.Values.backup).enabled (.Values.restore).enabled }}
  {{- $settings := include "varve.toolSettings" . | fromJson }}
  # The Jobs of the import, the backup and the restore mount only these entries.
  tools.yaml: |
    {{- toYaml $settings.config | nindent 4 }}
  {{- with $settings.limits }}
  tools-limits.yaml: |
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
