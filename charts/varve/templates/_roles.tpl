{{/* The name of the first workers that have a role, if any have it: (root, role). */}}
{{- define "varve.workersOf" -}}
{{- $names := list -}}
{{- range $name, $worker := (index . 0).Values.workers -}}
{{- if has (index $ 1) $worker.roles }}{{ $names = append $names $name }}{{ end -}}
{{- end -}}
{{- first $names | default "" -}}
{{- end -}}

{{/* The pods behind the clients' Service: those of the StatefulSet, unless they take no writes. */}}
{{- define "varve.frontSelector" -}}
{{- if or (not .Values.roles) (has "distributor" .Values.roles) -}}
{{ include "varve.selector" . }}
{{- else -}}
{{- $name := include "varve.workersOf" (list . "distributor") -}}
{{ include "varve.workerSelector" (list . (required "no pod takes writes: give the role distributor to workers, or add it to roles" $name)) }}
{{- end -}}
{{- end -}}

{{/* Where Grafana asks: workers that are queriers, or else where all clients do. */}}
{{- define "varve.queryUrl" -}}
{{- $name := include "varve.workersOf" (list . "querier") -}}
{{- $roles := .Values.roles -}}
{{- if $name -}}
{{ include "varve.scheme" . }}://{{ include "varve.name" . }}-{{ $name }}.{{ .Release.Namespace }}.svc:9009
{{- else if or (not $roles) (and (has "distributor" $roles) (has "querier" $roles)) -}}
{{ include "varve.url" . }}
{{- else -}}
{{ fail "no Service answers queries: give the role querier to workers, or add it and distributor to roles" }}
{{- end -}}
{{- end -}}

{{/* A Service's port for Thanos' querier, if there is one. Each querier answers for all. */}}
{{- define "varve.storePort" -}}
{{- with dig "federation" "store_api" "listen" "" .Values.config -}}
- name: store-api
  port: {{ splitList ":" . | last }}
{{- end -}}
{{- end -}}
