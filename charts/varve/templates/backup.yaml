{{- if (.Values.backup).enabled }}
{{- $backup := .Values.backup }}
{{- $args := compact (list $backup.destination "--ship") }}
{{- with $backup.keepLast }}{{ $args = append $args (printf "--keep-last=%d" (int .)) }}{{ end }}
{{- with $backup.keepWithin }}{{ $args = append $args (printf "--keep-within=%s" .) }}{{ end }}
{{- /* A backup of a damaged or partly restored bucket would become the newest snapshot, and could
prune the snapshot that the restore needs. */}}
{{- $isSuspended := or (eq true (.Values.restore).enabled) (eq (int .Values.replicas) 0) }}
{{- $schedule := dict "schedule" ($backup.schedule | default "0 */6 * * *") "suspend" $isSuspended }}
{{- $tool := dict "root" . "name" "backup" "own" $backup "command" (list "backup") "args" $args "usesRpc" true }}
{{- $_ := merge $tool (dict "objstore" $backup.objstoreSecret "objstoreFlag" "--backup-objstore-config-file") }}
{{- $_ = merge $tool (dict "defaultMemory" "1Gi" "schedule" $schedule "data" (dict "emptyDir" dict)) }}
{{- include "varve.toolCronJob" $tool }}
{{- with include "varve.verifySchedule" . }}
{{- /* The verification has the pod settings of the backup. Each retry reads the whole snapshot. */}}
{{- $verify := dict "suffix" "verify" "command" (list "backup" "verify") "args" (compact (list $backup.destination)) "usesRpc" false }}
{{- $_ = set $verify "schedule" (dict "schedule" . "suspend" $isSuspended) }}
{{- $_ = set $verify "own" (set (deepCopy $backup) "backoffLimit" 1) }}
{{- range $key := list "root" "name" "objstore" "objstoreFlag" "defaultMemory" "data" }}{{ $_ = set $verify $key (index $tool $key) }}{{ end }}
---
{{ include "varve.toolCronJob" $verify }}
{{- end }}
{{- end }}
