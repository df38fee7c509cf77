{{- if (.Values.import).enabled }}
{{- $template := include "varve.importPodTemplate" . | fromYaml }}
{{- $volume := mergeOverwrite (dict "size" "100Gi") (.Values.import.volume | default dict) }}
{{- $claim := dict "root" . "volume" $volume | include "varve.claim" }}
{{- $backoffLimit := dig "backoffLimit" 6 .Values.import | int }}
{{- /* Jobs and claims are immutable, so each change needs a new name, of at most 63 characters. */}}
{{- $checksum := list .Chart.Version (include "varve.name" .) $template $claim $backoffLimit | toJson | sha256sum | trunc 8 }}
{{- $name := printf "%s-import-%s" (include "varve.name" . | trunc 47 | trimSuffix "-") $checksum }}
{{- $data := dict "name" "data" "persistentVolumeClaim" (dict "claimName" $name) }}
{{- $_ := set $template.spec "volumes" (append $template.spec.volumes $data) }}
{{- $labels := set (include "varve.labels" . | fromYaml) "app.kubernetes.io/name" "varve.import" }}
{{- $metadata := dict "name" $name "namespace" .Release.Namespace "labels" $labels -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  backoffLimit: {{ $backoffLimit }}
  podFailurePolicy:
    rules:
      # Evictions and lost machines do not count toward backoffLimit.
      - action: Ignore
        onPodConditions: [{type: DisruptionTarget, status: "True"}]
      # A retry cannot fix an invalid command line.
      - action: FailJob
        onExitCodes: {containerName: varve, operator: In, values: [2]}
  template:
    {{- toYaml $template | nindent 4 }}
---
# The volume outlives the Job's pods, because an import from a server needs it to resume.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  {{- $claim | nindent 2 }}
{{- end }}
