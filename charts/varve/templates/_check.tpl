{{/* The metadata of an object of the configuration check. Arguments: root, name, weight. */}}
{{- define "varve.checkMetadata" -}}
name: {{ .name }}
namespace: {{ quote .root.Release.Namespace }}
labels:
  {{- include "varve.labels" .root | nindent 2 }}
annotations:
  helm.sh/hook: pre-upgrade
  helm.sh/hook-weight: {{ quote .weight }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  helm.sh/hook-output-log-policy: hook-failed
{{- end -}}

{{/* The pod spec of the configuration check. It has the image, flags, variables and mounts of the
other pods, because it validates every file that the configuration names. It has its own ConfigMaps.
Arguments: root, name (the prefix of these ConfigMaps). */}}
{{- define "varve.checkPod" -}}
{{- $root := .root }}
{{- $pod := dict "root" $root "resources" $root.Values.resources | include "varve.jobPod" | fromYaml }}
{{- /* The account does not exist yet if the upgrade creates it. */}}
{{- if and $root.Values.serviceAccount.create (not (lookup "v1" "ServiceAccount" $root.Release.Namespace $pod.serviceAccountName)) }}
{{- $_ := unset $pod "serviceAccountName" }}
{{- end }}

{{- $container := first $pod.containers }}
{{- $_ := set $container "command" (list "varve" "config" "check") }}
{{- $env := list }}
{{- $text := list $root.Values.config $root.Values.limits $container.args $container.env | toJson }}
{{- range $container.env }}
{{- if or (not (include "varve.isClientVariable" .name)) (regexMatch (printf "\\$[{(]%s" .name) $text) }}
{{- $env = append $env . }}
{{- end }}
{{- end }}
{{- $_ = set $container "env" $env }}
{{- /* Keep the limits, because default settings are derived from them. */}}
{{- $_ = set $container.resources "requests" (dict "cpu" "10m" "memory" "64Mi") }}

{{- range $pod.volumes }}
{{- if has .name (list "config" "rule-files") }}
{{- $_ = set .configMap "name" (printf "%s-%s" $.name .name) }}
{{- end }}
{{- end }}
{{- $_ = set $pod "volumes" (append $pod.volumes (dict "name" "data" "emptyDir" dict)) }}
{{- toYaml $pod }}
{{- end -}}
