{{/* Fails if the upgrade would restart a ready pod while another pod is not ready. A StatefulSet
restarts its pods from the highest ordinal down, and waits only for the pods that it has updated.
Arguments: root, checksum (of the new pod template). */}}
{{- define "varve.checkReadiness" -}}
{{- $name := include "varve.name" .root }}
{{- $namespace := .root.Release.Namespace }}
{{- $installed := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- if and $installed (ne .checksum (dig "metadata" "annotations" "checksum/pod-template" "" $installed)) }}
{{- $count := min $installed.spec.replicas .root.Values.replicas | int }}
{{- $hasReadyPod := false }}
{{- $unready := list }}
{{- range $ordinal := until $count }}
{{- $pod := printf "%s-%d" $name $ordinal }}
{{- if lookup "v1" "Pod" $namespace $pod | include "varve.isReady" }}
{{- $hasReadyPod = true }}
{{- else if lt (add1 $ordinal) $count }}
{{- /* The last pod may be unready, because it is updated first. */}}
{{- $unready = append $unready $pod }}
{{- end }}
{{- end }}
{{- if and $hasReadyPod $unready }}
{{- fail (printf "the upgrade would restart a pod while other pods are not ready (%s), which can stop writes and queries; wait for these pods, or set readinessCheck.enabled=false if the upgrade repairs them" (join ", " $unready)) }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Non-empty if the given pod exists, is ready and is not terminating. */}}
{{- define "varve.isReady" -}}
{{- if not (.metadata).deletionTimestamp }}
{{- range (.status).conditions }}
{{- if and (eq .type "Ready") (eq .status "True") }}yes{{ end }}
{{- end }}
{{- end }}
{{- end -}}
