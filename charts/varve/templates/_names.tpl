{{/* The release name, with "varve" appended if it is missing. StatefulSet names are limited to 52 characters. */}}
{{- define "varve.name" -}}
{{- $release := .Release.Name -}}
{{- contains "varve" $release | ternary $release (printf "%s-varve" $release) | trunc 52 | trimSuffix "-" -}}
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
{{ include "varve.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* The configuration file. Limits are in a separate file, which Varve reloads when it changes. */}}
{{- define "varve.config" -}}
{{- $limits := dict "limits" (dict "file" "/etc/varve/limits.yaml") -}}
{{- toYaml (.Values.limits | empty | ternary .Values.config (merge $limits .Values.config)) -}}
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

{{/* The in-cluster URL of the HTTP API. */}}
{{- define "varve.url" -}}
{{ include "varve.scheme" . }}://{{ include "varve.name" . }}.{{ .Release.Namespace }}.svc:9009
{{- end -}}
