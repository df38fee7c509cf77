{{- if .Values.rbac.create }}
{{- /* The namespaces in which Varve lists PrometheusRule objects. An empty name means all. */}}
{{- $namespaces := list }}
{{- range (include "varve.ruleSources" . | fromYaml).selectors }}
{{- $namespaces = concat $namespaces (.namespaces | default (list "")) }}
{{- end }}
{{- /* Releases with the same name in different namespaces must not share a role. */}}
{{- $name := printf "%s:%s:rules" .Release.Namespace (include "varve.name" .) }}
{{- range $namespace := has "" $namespaces | ternary (list "") (uniq $namespaces) }}
{{- $kind := $namespace | empty | ternary "ClusterRole" "Role" }}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ quote $name }}
  {{- with $namespace }}
  namespace: {{ quote . }}
  {{- end }}
  labels:
    {{- include "varve.labels" $ | nindent 4 }}
rules:
  - apiGroups: [monitoring.coreos.com]
    resources: [prometheusrules]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ quote $name }}
  {{- with $namespace }}
  namespace: {{ quote . }}
  {{- end }}
  labels:
    {{- include "varve.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ quote $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "varve.serviceAccount" $ }}
    namespace: {{ quote $.Release.Namespace }}
---
{{- end }}
{{- end }}
