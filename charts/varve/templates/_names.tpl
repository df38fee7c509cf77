{{/* fullnameOverride, or the release name with "varve" appended if it is missing. StatefulSet names are limited to 52 characters. */}}
{{- define "varve.name" -}}
{{- $release := .Release.Name -}}
{{- $name := contains "varve" $release | ternary $release (printf "%s-varve" $release) -}}
{{- .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* Selector labels of the stateful pods. Selectors are immutable, so these must never change. */}}
{{- define "varve.selector" -}}
app.kubernetes.io/name: varve
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* Selector labels of workers, which must not match the StatefulSet's selector. Arguments: root, name. */}}
{{- define "varve.workerSelector" -}}
app.kubernetes.io/name: varve-{{ index . 1 }}
app.kubernetes.io/instance: {{ (index . 0).Release.Name }}
{{- end -}}

{{- define "varve.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (include "varve.name" .) }}
{{- end -}}

{{- define "varve.labels" -}}
{{- $own := dict "app.kubernetes.io/version" .Chart.AppVersion "app.kubernetes.io/managed-by" .Release.Service -}}
{{- merge (include "varve.selector" . | fromYaml) .Values.commonLabels $own | toYaml -}}
{{- end -}}

{{/* Labels of the ServiceMonitor and the PrometheusRule. */}}
{{- define "varve.monitorLabels" -}}
{{- merge (dict) (.Values.serviceMonitor.labels | default dict) (include "varve.labels" . | fromYaml) | toYaml -}}
{{- end -}}

{{/* The configuration file. Limits are in a separate file, which Varve reloads when it changes. */}}
{{- define "varve.config" -}}
{{- $added := dict -}}
{{- if .Values.limits -}}
{{- $_ := set $added "limits" (dict "file" "/etc/varve/limits.yaml") -}}
{{- end -}}
{{- $config := .Values.config | default dict | deepCopy -}}
{{- $ruler := $config.ruler | default dict -}}
{{- $sources := include "varve.ruleSources" . | fromYaml -}}
{{- with $sources.files -}}
{{- $_ := set $added "ruler" (dict "rule_files" (concat ($ruler.rule_files | default list) .)) -}}
{{- end -}}
{{- with $sources.selectors -}}
{{- $all := concat (($ruler.kubernetes).prometheus_rules | default list) . -}}
{{- $_ := merge $added (dict "ruler" (dict "kubernetes" (dict "prometheus_rules" $all))) -}}
{{- end -}}
{{- toYaml (merge $added $config) -}}
{{- end -}}

{{/* The entries of the ConfigMap with the configuration. */}}
{{- define "varve.configFiles" -}}
varve.yaml: |
  {{- include "varve.config" . | nindent 2 }}
{{- with .Values.limits }}
limits.yaml: |
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "varve.scheme" -}}
{{ .Values.access.https | ternary "https" "http" }}
{{- end -}}

{{/* Non-empty if a Prometheus Operator resource should be created. Arguments: root, value, kind. */}}
{{- define "varve.monitored" -}}
{{- $value := index . 1 | toString -}}
{{- $supported := (index . 0).Capabilities.APIVersions.Has (printf "monitoring.coreos.com/v1/%s" (index . 2)) -}}
{{- if or (eq $value "true") (and (eq $value "auto") $supported) }}yes{{ end -}}
{{- end -}}

{{/* A warning for each Prometheus Operator resource that `auto` omits, one per line. */}}
{{- define "varve.monitoringWarnings" -}}
{{- $monitor := list "ServiceMonitor" "serviceMonitor.enabled" .Values.serviceMonitor.enabled "metrics" }}
{{- $rule := list "PrometheusRule" "defaultRules.create" .Values.defaultRules.create "alerts" }}
{{- range list $monitor $rule }}
{{- if and (eq (index . 2 | toString) "auto") (not (include "varve.monitored" (list $ "auto" (first .)))) }}
WARNING: The {{ first . }} for Varve's own {{ last . }} is omitted, because Helm did not find its CRD. Set {{ index . 1 }} to true or false.
{{- end }}
{{- end }}
{{- end -}}

{{/* Non-empty unless the given section sets `enabled: false`. With `helm upgrade --reuse-values`,
the sections that the installed chart lacks are missing. */}}
{{- define "varve.isEnabled" -}}
{{- if dig "enabled" true (. | default dict) }}yes{{ end -}}
{{- end -}}

{{/* The in-cluster URL of the HTTP API. */}}
{{- define "varve.url" -}}
{{ include "varve.scheme" . }}://{{ include "varve.name" . }}.{{ .Release.Namespace }}.svc:9009
{{- end -}}

{{/* Non-empty if the pods share a bucket, so that they can form a cluster. */}}
{{- define "varve.hasBucket" -}}
{{- if or .Values.bucket.url (dig "bucket" "objstore_config_file" "" .Values.config) }}yes{{ end -}}
{{- end -}}

{{/* Non-empty if the stateful pods advertise their DNS names instead of their IP addresses. */}}
{{- define "varve.advertisesNames" -}}
{{- $isOverridden := (.Values.config.server).advertise_address -}}
{{- range .Values.env }}{{ if eq .name "VARVE_ADVERTISE_ADDRESS" }}{{ $isOverridden = true }}{{ end }}{{ end -}}
{{- /* Without server_name, the certificates are verified against the advertised IP addresses. */ -}}
{{- $tls := (.Values.config.rpc).tls | default dict -}}
{{- $verifiesAddress := and $tls.cert_file (not $tls.server_name) -}}
{{- if and (include "varve.hasBucket" .) (not $isOverridden) (not $verifiesAddress) }}yes{{ end -}}
{{- end -}}
