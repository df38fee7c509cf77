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
