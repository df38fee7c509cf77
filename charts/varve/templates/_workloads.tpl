{{/* The chart's values, with the pod settings of a workers entry or of a tool applied.
Arguments: root, own (the workload's values). */}}
{{- define "varve.workloadValues" -}}
{{- $values := deepCopy .root.Values }}
{{- range $key, $value := pick .own "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" "priorityClassName" "extraContainers" "initContainers" }}
{{- $_ := set $values $key $value }}
{{- end }}
{{- range $key, $value := pick .own "podLabels" "podAnnotations" "readinessProbe" "livenessProbe" "startupProbe" }}
{{- $_ := set $values $key (mergeOverwrite (get $values $key | default dict) $value) }}
{{- end }}
{{- range $key, $value := pick .own "env" "envFrom" "extraVolumes" "extraVolumeMounts" }}
{{- $_ := set $values $key (concat (get $values $key | default list) $value) }}
{{- end }}
{{- /* Server-side apply rejects repeated variables. The last value takes the first position, because
a variable can refer only to earlier variables. */}}
{{- $variables := dict }}
{{- range $values.env }}{{ $_ := set $variables .name . }}{{ end }}
{{- $env := list }}
{{- range $values.env }}{{ $env = append $env (get $variables .name) }}{{ end }}
{{- set $values "env" (uniq $env) | toJson }}
{{- end -}}

{{/* The pod spec of a Job, without its command and data volume. It ignores the constraints that
spread the servers, which could leave no machine for the Job. Arguments: root, resources,
defaultMemory (optional). */}}
{{- define "varve.jobPod" -}}
{{- $arguments := dict "root" .root "roles" list "resources" .resources "defaultMemory" (.defaultMemory | default "4Gi") "selector" "{}" "isStateful" false }}
{{- $pod := omit (include "varve.pod" $arguments | fromYaml) "topologySpreadConstraints" }}
{{- $_ := set $pod "restartPolicy" "Never" }}
{{- $_ = set $pod "automountServiceAccountToken" false }}
{{- $_ = set $pod "affinity" (pick ($pod.affinity | default dict) "nodeAffinity") }}
{{- $container := omit (first $pod.containers) "ports" "readinessProbe" "livenessProbe" "startupProbe" "lifecycle" }}
{{- set $pod "containers" (list $container) | toYaml }}
{{- end -}}

{{/* The spec of a claim for a data volume. Arguments: root, volume (size and storageClass). */}}
{{- define "varve.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .volume.storageClass | default .root.Values.volume.storageClass }}
storageClassName: {{ . }}
{{- end }}
resources:
  requests:
    storage: {{ .volume.size }}
{{- end -}}

{{/* A PodDisruptionBudget, unless it is disabled. Arguments: root, name, selector, budget. */}}
{{- define "varve.disruptionBudget" -}}
{{- $budget := .budget | default dict }}
{{- if dig "enabled" (include "varve.isEnabled" .root.Values.podDisruptionBudget) $budget -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .name }}
  namespace: {{ quote .root.Release.Namespace }}
  labels:
    {{- include "varve.labels" .root | nindent 4 }}
spec:
  {{- $bounds := pick $budget "minAvailable" "maxUnavailable" | default (dict "maxUnavailable" 1) }}
  {{- if gt (len $bounds) 1 }}
  {{- fail (printf "the podDisruptionBudget of %s sets both minAvailable and maxUnavailable; remove one" .name) }}
  {{- end }}
  {{- toYaml $bounds | nindent 2 }}
  {{- with $budget.unhealthyPodEvictionPolicy }}
  unhealthyPodEvictionPolicy: {{ . }}
  {{- end }}
  selector:
    matchLabels:
      {{- .selector | nindent 6 }}
{{- end }}
{{- end -}}
