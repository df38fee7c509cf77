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

{{- if (.Values.import).enabled }}
{{- if not (include "varve.hasBucket" .) }}
{{- fail "import.enabled requires bucket.url, because the Job cannot write to the volume of another pod" }}
{{- end }}
{{- if not (or .Values.import.args (.Values.import.objstoreSecret).name) }}
{{- fail "the import has no source: set import.objstoreSecret.name, or add the URL of the source to import.args" }}
{{- end }}
{{- end }}
