{{/* The entries that the value `rules` adds to the configuration, with the keys files and selectors. */}}
{{- define "varve.ruleSources" -}}
{{- $files := list }}
{{- range $name, $file := .Values.rules.files }}
{{- $path := printf "/etc/varve-rules/files/%s.yaml" $name }}
{{- $files = append $files (set (include "varve.ruleOptions" $file | fromYaml) "path" $path) }}
{{- end }}
{{- range .Values.rules.configMaps }}
{{- $path := printf "/etc/varve-rules/configmaps/%s/*" .name }}
{{- $files = append $files (set (include "varve.ruleOptions" . | fromYaml) "path" $path) }}
{{- end }}
{{- $selectors := list }}
{{- range .Values.rules.prometheusRules }}
{{- $selector := include "varve.ruleOptions" . | fromYaml }}
{{- $_ := set $selector "label_selector" (include "varve.labelSelector" (.selector | default dict)) }}
{{- if not .allNamespaces }}
{{- $_ := set $selector "namespaces" (.namespaces | default (list $.Release.Namespace)) }}
{{- else if .namespaces }}
{{- fail "an entry of rules.prometheusRules sets both namespaces and allNamespaces; remove one" }}
{{- end }}
{{- $selectors = append $selectors $selector }}
{{- end }}
{{- dict "files" $files "selectors" $selectors | toYaml }}
{{- end -}}

{{/* The entries of the ConfigMap with the files of rules.files. */}}
{{- define "varve.ruleFiles" -}}
{{- range $name, $file := .Values.rules.files }}
{{ $name }}.yaml: |
  {{- pick $file "groups" | toYaml | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The tenant and for_each settings of an entry in `rules`. */}}
{{- define "varve.ruleOptions" -}}
{{- with .tenant }}
tenant: {{ quote . }}
{{- end }}
{{- with .forEach }}
for_each: {{ quote . }}
{{- end }}
{{- end -}}

{{/* Converts matchLabels and matchExpressions to the syntax of `kubectl --selector`. */}}
{{- define "varve.labelSelector" -}}
{{- $terms := list }}
{{- range $key, $value := .matchLabels }}
{{- $terms = append $terms (printf "%s=%s" $key $value) }}
{{- end }}
{{- range .matchExpressions }}
{{- if eq .operator "Exists" }}
{{- $terms = append $terms .key }}
{{- else if eq .operator "DoesNotExist" }}
{{- $terms = append $terms (printf "!%s" .key) }}
{{- else }}
{{- $terms = append $terms (printf "%s %s (%s)" .key (lower .operator) (join "," .values)) }}
{{- end }}
{{- end }}
{{- join "," $terms }}
{{- end -}}
