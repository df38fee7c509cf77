{{- $spec := .Values.prometheus.prometheusSpec }}
{{- /* kube-prometheus-stack nests this value one level deeper than the Operator does. */}}
{{- with $spec.thanos }}
{{- $_ := set . "objectStorageConfig" .objectStorageConfig.existingSecret }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: stack}
spec:
  serviceAccountName: prometheus
  serviceMonitorSelector: {matchLabels: {release: {{ .Release.Name }}}}
  ruleSelector: {matchLabels: {release: {{ .Release.Name }}}}
  {{- toYaml $spec | nindent 2 }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: stack
  labels: {release: {{ .Release.Name }}}
spec:
  groups:
    - name: stack
      rules:
        - {record: "job:up:sum", expr: sum by (job) (up)}
        - {alert: Watchdog, expr: vector(1)}
