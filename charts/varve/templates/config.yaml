apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "varve.name" . }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
data:
  {{- include "varve.configFiles" . | nindent 2 }}
