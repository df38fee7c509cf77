{{- if include "varve.monitored" (list . .Values.serviceMonitor.enabled "ServiceMonitor") }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "varve.name" . }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.monitorLabels" . | nindent 4 }}
spec:
  # All pods share one job, named after the release, because the alerts aggregate by job.
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels:
      {{- include "varve.selector" . | nindent 6 }}
    # Exclude the client Service, because another Service already selects its pods.
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: NotIn, values: [clients]}
  endpoints:
    - port: http
      scheme: {{ include "varve.scheme" . }}
      {{- with .Values.serviceMonitor.endpoint }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
{{- end }}
