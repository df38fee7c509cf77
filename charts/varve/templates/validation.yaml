{{- /* Rejects combinations of values that Varve cannot detect, or would detect only in a pod. */}}
{{- $config := .Values.config | default dict }}
{{- $hasSeveralPods := or (gt (int .Values.replicas) 1) .Values.workers }}

{{- if and $hasSeveralPods (not (include "varve.hasBucket" .)) }}
{{- fail "set bucket.url to a bucket that all pods share, such as s3://metrics/varve; to try Varve without a bucket, set replicas to 1 and define no workers" }}
{{- end }}

{{- if and .Values.bucket.url ($config.bucket).objstore_config_file }}
{{- fail "set only one of bucket.url and config.bucket.objstore_config_file" }}
{{- end }}

{{- if and .Values.limits (or ($config.limits).inline ($config.limits).file) }}
{{- fail "limits replaces config.limits, which would have no effect; set only one of them" }}
{{- end }}

{{- if and .Values.access.https (not ($config.server).web_config_file) }}
{{- fail "access.https requires config.server.web_config_file with a TLS certificate, or all probes fail" }}
{{- end }}

{{- if and .Values.zoneFromNode ($config.cluster).zone }}
{{- fail "set only one of zoneFromNode and config.cluster.zone" }}
{{- end }}

{{- $perPod := dict "cluster.node_name" ($config.cluster).node_name "server.advertise_address" ($config.server).advertise_address }}
{{- range $setting, $value := $perPod }}
{{- if and $hasSeveralPods $value (not (contains "${" (toString $value))) }}
{{- fail (printf "config.%s must differ between pods; remove it or use a variable" $setting) }}
{{- end }}
{{- end }}

{{- $hasRuler := or (not .Values.roles) (has "ruler" .Values.roles) (include "varve.workersOf" (list . "ruler")) }}
{{- if and (not $hasRuler) (or .Values.rules.files .Values.rules.configMaps .Values.rules.prometheusRules) }}
{{- fail "no pod evaluates rules: add the ruler role to roles or to a workers entry" }}
{{- end }}

{{- range $name, $file := .Values.rules.files }}
{{- $names := list }}
{{- range $file.groups }}
{{- if has .name $names }}
{{- fail (printf "rules.files.%s repeats the group %v" $name .name) }}
{{- end }}
{{- $names = append $names .name }}
{{- end }}
{{- end }}

{{- range $name, $_ := .Values.defaultRules.disabled }}
{{- if not (contains (printf "- alert: %s\n" $name) ($.Files.Get "alerts.yaml")) }}
{{- fail (printf "defaultRules.disabled names the unknown alert %s; see alerts.yaml in the chart" $name) }}
{{- end }}
{{- end }}

{{- if eq (toString .Values.enabled) "false" }}
{{- fail "enabled is false, but takes effect only if a parent chart names it in the condition of its dependency" }}
{{- end }}

{{- range $name := list "import" "backup" "restore" }}
{{- $own := get $.Values $name | default dict }}
{{- if $own.enabled }}
{{- if not (include "varve.hasBucket" $) }}
{{- fail (printf "%s.enabled requires bucket.url, because the Job cannot use the volume of another pod" $name) }}
{{- end }}
{{- if and (or $own.destination $own.source) ($own.objstoreSecret).name }}
{{- fail (printf "set only one of %s.%s and %s.objstoreSecret.name" $name (eq $name "backup" | ternary "destination" "source") $name) }}
{{- end }}
{{- if and ($own.serviceAccount).annotations (not $own.serviceAccount.create) }}
{{- fail (printf "%s.serviceAccount.annotations has no effect unless %s.serviceAccount.create is true" $name $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- if (.Values.import).enabled }}
{{- if not (or .Values.import.args (.Values.import.objstoreSecret).name) }}
{{- fail "the import has no source: set import.objstoreSecret.name, or add the URL of the source to import.args" }}
{{- end }}
{{- end }}

{{- if and (.Values.backup).enabled (not (or .Values.backup.destination (.Values.backup.objstoreSecret).name)) }}
{{- fail "the backup has no destination: set backup.destination or backup.objstoreSecret.name" }}
{{- end }}

{{- if and (.Values.restore).enabled (not (include "varve.restoreHasFlag" (list . "--dry-run"))) }}
{{- $isStopped := eq (int .Values.replicas) 0 }}
{{- if include "varve.restoreHasFlag" (list . "--tenant") }}
{{- if $isStopped }}
{{- fail "a restore with --tenant requires running pods, but replicas is 0" }}
{{- end }}
{{- else if not $isStopped }}
{{- fail "a restore of the whole bucket requires replicas: 0; if the restore is complete, set restore.enabled to false" }}
{{- else if (.Values.import).enabled }}
{{- fail "an import must not write to the bucket while the whole bucket is restored; set import.enabled to false" }}
{{- end }}
{{- end }}
