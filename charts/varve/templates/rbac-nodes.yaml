{{- if and .Values.rbac.create .Values.zoneFromNode }}
{{- /* Releases with the same name in different namespaces must not share a role. */}}
{{- $name := printf "%s:%s:nodes" .Release.Namespace (include "varve.name" .) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $name }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $name }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ quote $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "varve.serviceAccount" . }}
    namespace: {{ quote .Release.Namespace }}
{{- end }}
