{{- if include "varve.isEnabled" .Values.configCheck }}
{{- /* Others manage the ConfigMaps in rules.configMaps, so their content must not block an upgrade. */}}
{{- $values := deepCopy .Values }}
{{- $_ := set $values.rules "configMaps" list }}
{{- $root := dict "Values" $values "Release" .Release "Chart" .Chart }}
{{- $name := printf "%s-check" (include "varve.name" .) }}
# Helm runs this Job before it changes the release. A running pod also reads the release's ConfigMap
# when its container restarts, so an invalid configuration must never be stored there.
apiVersion: batch/v1
kind: Job
metadata:
  {{- dict "root" . "name" $name "weight" 1 | include "varve.checkMetadata" | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      # No selector may match this pod, and the sidecar of a service mesh would never exit.
      labels:
        {{- $own := dict "app.kubernetes.io/name" "varve.check" "sidecar.istio.io/inject" "false" }}
        {{- merge $own .Values.podLabels (include "varve.labels" . | fromYaml) | toYaml | nindent 8 }}
      annotations:
        {{- merge (dict "linkerd.io/inject" "disabled") .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- dict "root" $root "name" $name | include "varve.checkPod" | nindent 6 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- dict "root" . "name" (printf "%s-config" $name) "weight" 0 | include "varve.checkMetadata" | nindent 2 }}
data:
  {{- include "varve.configFiles" $root | nindent 2 }}
{{- if .Values.rules.files }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- dict "root" . "name" (printf "%s-rule-files" $name) "weight" 0 | include "varve.checkMetadata" | nindent 2 }}
data:
  {{- include "varve.ruleFiles" . | trim | nindent 2 }}
{{- end }}
{{- end }}
