{{/* The release, with "varve" in it. A StatefulSet's name may have 52 characters. */}}
{{- define "varve.name" -}}
{{- $release := .Release.Name -}}
{{- contains "varve" $release | ternary $release (printf "%s-varve" $release) | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* By which its pods are known; these can never change. */}}
{{- define "varve.selector" -}}
app.kubernetes.io/name: varve
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* The same of workers: (root, name). The StatefulSet would take pods with its labels for its own. */}}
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

{{/* Limits have a file of their own, since Varve reads that again when it changes. */}}
{{- define "varve.config" -}}
{{- $limits := dict "limits" (dict "file" "/etc/varve/limits.yaml") -}}
{{- toYaml (.Values.limits | empty | ternary .Values.config (merge $limits .Values.config)) -}}
{{- end -}}

{{- define "varve.scheme" -}}
{{ .Values.access.https | ternary "https" "http" }}
{{- end -}}

{{/* Whether something is wanted that only the Prometheus Operator knows: (root, setting, kind). */}}
{{- define "varve.monitored" -}}
{{- $wanted := index . 1 | toString -}}
{{- $known := (index . 0).Capabilities.APIVersions.Has (printf "monitoring.coreos.com/v1/%s" (index . 2)) -}}
{{- if or (eq $wanted "true") (and (eq $wanted "auto") $known) }}yes{{ end -}}
{{- end -}}

{{/* Where others in the Kubernetes cluster reach its HTTP API. */}}
{{- define "varve.url" -}}
{{ include "varve.scheme" . }}://{{ include "varve.name" . }}.{{ .Release.Namespace }}.svc:9009
{{- end -}}
