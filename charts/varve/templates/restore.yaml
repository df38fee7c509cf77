{{- if (.Values.restore).enabled }}
{{- $restore := .Values.restore }}
{{- $source := $restore.source }}
{{- $objstore := $restore.objstoreSecret }}
{{- if not (or $source ($objstore).name) }}
{{- $source = (.Values.backup).destination }}
{{- $objstore = (.Values.backup).objstoreSecret }}
{{- end }}
{{- if not (or $source ($objstore).name) }}
{{- fail "the restore has no source: set restore.source or restore.objstoreSecret.name" }}
{{- end }}
{{- $args := concat (compact (list $source)) ($restore.args | default list) }}
{{- $isImport := not (empty (include "varve.restoreHasFlag" (list . "--tenant"))) }}
{{- $data := dict "emptyDir" dict }}
{{- if $isImport }}
{{- $volume := mergeOverwrite (dict "size" "100Gi") ($restore.volume | default dict) }}
{{- $claim := dict "root" . "volume" $volume | include "varve.claim" | fromYaml }}
{{- $data = dict "ephemeral" (dict "volumeClaimTemplate" (dict "spec" $claim)) }}
{{- end }}
{{- /* February 31 does not exist, so no restore starts even if the CronJob is resumed. */}}
{{- $schedule := dict "schedule" "0 0 31 2 *" "suspend" true }}
{{- $tool := dict "root" . "name" "restore" "own" $restore "command" (list "restore") "args" $args "usesRpc" $isImport }}
{{- $_ := merge $tool (dict "objstore" $objstore "objstoreFlag" "--backup-objstore-config-file" "schedule" $schedule "data" $data) -}}
# This CronJob never runs. It is the template for `kubectl create job --from`, so that no upgrade,
# rollback or GitOps sync can start a restore.
{{ include "varve.toolCronJob" $tool }}
{{- end }}
