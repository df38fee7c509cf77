{{- if (.Values.import).enabled }}
{{- $import := .Values.import }}
{{- $tool := dict "root" . "name" "import" "own" $import "command" (list "tools" "import") "args" $import.args "usesRpc" true }}
{{- $_ := merge $tool (dict "objstore" $import.objstoreSecret "objstoreFlag" "--source-objstore-config-file") }}
{{- $template := include "varve.toolPodTemplate" $tool | fromYaml }}
{{- $volume := mergeOverwrite (dict "size" "100Gi") ($import.volume | default dict) }}
{{- $claim := dict "root" . "volume" $volume | include "varve.claim" }}
{{- $backoffLimit := dig "backoffLimit" 6 $import | int }}
{{- /* Jobs and claims are immutable, so each change needs a new name, of at most 63 characters. */}}
{{- $checksum := list .Chart.Version (include "varve.name" .) $template $claim $backoffLimit | toJson | sha256sum | trunc 8 }}
{{- $name := printf "%s-import-%s" (include "varve.name" . | trunc 47 | trimSuffix "-") $checksum }}
{{- $data := dict "persistentVolumeClaim" (dict "claimName" $name) }}
{{- $metadata := dict "name" $name "namespace" .Release.Namespace "labels" (include "varve.toolLabels" $tool | fromYaml) -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  {{- dict "own" $import "template" $template "data" $data | include "varve.toolJobSpec" | nindent 2 }}
---
# The volume outlives the Job's pods, because an import from a server needs it to resume.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  {{- $claim | nindent 2 }}
{{- end }}
