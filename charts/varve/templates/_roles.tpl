{{/* The name of the first workers with a role, or an empty string. Arguments: root, role. */}}
{{- define "varve.workersOf" -}}
{{- $names := list -}}
{{- range $name, $worker := (index . 0).Values.workers -}}
{{- if has (index $ 1) $worker.roles }}{{ $names = append $names $name }}{{ end -}}
{{- end -}}
{{- first $names | default "" -}}
{{- end -}}

{{/* Selector of the client Service: the stateful pods if they are distributors, otherwise the distributor workers. */}}
{{- define "varve.frontSelector" -}}
{{- if or (not .Values.roles) (has "distributor" .Values.roles) -}}
{{ include "varve.selector" . }}
{{- else -}}
{{- $name := include "varve.workersOf" (list . "distributor") -}}
{{ include "varve.workerSelector" (list . (required "no pod accepts writes: add the distributor role to roles or to a workers entry" $name)) }}
{{- end -}}
{{- end -}}

{{/* The URL for queries: the querier workers if there are any, otherwise the client Service. */}}
{{- define "varve.queryUrl" -}}
{{- $name := include "varve.workersOf" (list . "querier") -}}
{{- $roles := .Values.roles -}}
{{- if $name -}}
{{ include "varve.scheme" . }}://{{ include "varve.name" . }}-{{ $name }}.{{ .Release.Namespace }}.svc:9009
{{- else if or (not $roles) (and (has "distributor" $roles) (has "querier" $roles)) -}}
{{ include "varve.url" . }}
{{- else -}}
{{ fail "no Service serves queries: add the querier role to a workers entry, or add both querier and distributor to roles" }}
{{- end -}}
{{- end -}}

{{/* The Service port of the Thanos StoreAPI, if it is enabled. Every querier serves all data. */}}
{{- define "varve.storePort" -}}
{{- with dig "federation" "store_api" "listen" "" .Values.config -}}
- name: store-api
  port: {{ splitList ":" . | last }}
{{- end -}}
{{- end -}}
