{{- if include "varve.monitored" (list . .Values.defaultRules.create "PrometheusRule") }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "varve.name" . }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.monitorLabels" . | nindent 4 }}
spec:
  {{- $path := "docs/operations/runbooks.md" }}
  {{- $url := .Values.defaultRules.runbookUrl | default $path }}
  {{- $spec := .Files.Get "alerts.yaml" | replace $path $url | fromYaml }}
  {{- $options := .Values.defaultRules }}
  {{- range $group := $spec.groups }}
  {{- $rules := list }}
  {{- range $group.rules }}
  {{- $_ := mergeOverwrite .labels ($options.additionalRuleLabels | default dict) }}
  {{- $_ = mergeOverwrite .annotations ($options.additionalRuleAnnotations | default dict) }}
  {{- $applies := true }}
  {{- if eq .alert "VarveBackupTooOld" }}
  {{- $applies = ($.Values.backup).enabled }}
  {{- if $applies }}{{ $_ = dict "root" $ "rule" . | include "varve.adaptBackupAlert" }}{{ end }}
  {{- end }}
  {{- if and $applies (not (get ($options.disabled | default dict) .alert)) }}
  {{- $rules = append $rules . }}
  {{- end }}
  {{- end }}
  {{- $_ := set $group "rules" $rules }}
  {{- end }}
  {{- toYaml $spec | nindent 2 }}
{{- end }}
