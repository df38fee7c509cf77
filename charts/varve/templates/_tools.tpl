{{/* The pod template of a Job that runs a tool, such as the import, without its data volume.
Arguments:
  root
  name           "import", "backup" or "restore"
  own            the Job's values
  command        the subcommand, as a list
  args           the arguments that follow the flags of the servers
  objstore       the Secret (name and key) with an objstore file
  objstoreFlag   the flag that receives the path of this file
  defaultMemory  the default memory limit
  usesRpc        whether the tool connects to the ingesters */}}
{{- define "varve.toolPodTemplate" -}}
{{- $own := .own }}
{{- $inherited := include "varve.inheritedValues" . | fromJson }}
{{- $values := dict "root" (dict "Values" $inherited.values) "own" $own | include "varve.workloadValues" | fromJson }}
{{- $root := dict "Values" $values "Release" .root.Release "Chart" .root.Chart }}
{{- $pod := dict "root" $root "resources" $own.resources "defaultMemory" .defaultMemory | include "varve.jobPod" | fromYaml }}
{{- $_ := set $pod "affinity" ($own.affinity | default $pod.affinity) }}
{{- $_ = set $pod "serviceAccountName" (include "varve.toolAccountName" .) }}
{{- /* A tool can be killed at any time, and a replaced Job must not keep running. */}}
{{- $_ = set $pod "terminationGracePeriodSeconds" 1 }}
{{- /* Kubernetes stops restartable init containers when the tool exits. */}}
{{- range $values.extraContainers }}
{{- $_ = set $pod "initContainers" (append ($pod.initContainers | default list) (set . "restartPolicy" "Always")) }}
{{- end }}

{{- $container := first $pod.containers }}
{{- $mounts := list }}
{{- range $container.volumeMounts }}
{{- if or (not (has .mountPath $inherited.omittedPaths)) (has . ($own.extraVolumeMounts | default list)) }}
{{- $mounts = append $mounts . }}
{{- end }}
{{- end }}
{{- $args := list }}
{{- range $container.args }}
{{- if not (regexMatch "^--(http|grpc)-listen=" .) }}{{ $args = append $args . }}{{ end }}
{{- end }}
{{- with (.objstore).name }}
{{- $directory := printf "/etc/varve-%s" $.name }}
{{- $volume := printf "%s-objstore" $.name }}
{{- $args = append $args (printf "%s=%s/%s" $.objstoreFlag $directory ($.objstore.key | default "objstore.yml")) }}
{{- $mounts = append $mounts (dict "name" $volume "mountPath" $directory "readOnly" true) }}
{{- $_ = set $pod "volumes" (append $pod.volumes (dict "name" $volume "secret" (dict "secretName" .))) }}
{{- end }}
{{- $_ = set $container "command" (prepend .command "varve") }}
{{- $_ = set $container "args" (concat $args (.args | default list)) }}
{{- $_ = set $container "volumeMounts" $mounts }}

{{- range $pod.initContainers }}{{ $mounts = concat $mounts (.volumeMounts | default list) }}{{ end }}
{{- $mounted := list }}
{{- range $mounts }}{{ $mounted = append $mounted .name }}{{ end }}
{{- $volumes := list }}
{{- range $pod.volumes }}
{{- if eq .name "config" }}
{{- $items := list (dict "key" "tools.yaml" "path" "varve.yaml") }}
{{- if $values.limits }}{{ $items = append $items (dict "key" "tools-limits.yaml" "path" "limits.yaml") }}{{ end }}
{{- $_ = set .configMap "items" $items }}
{{- end }}
{{- if has .name $mounted }}{{ $volumes = append $volumes . }}{{ end }}
{{- end }}
{{- $_ = set $pod "volumes" $volumes }}

{{- /* No Service or disruption budget selects this name, because names of workers have no dots. */}}
{{- $labels := dict "app.kubernetes.io/name" (printf "varve.%s" .name) "app.kubernetes.io/instance" .root.Release.Name }}
{{- $metadata := dict "root" $root "labels" (toYaml $labels) | include "varve.podMetadata" | fromYaml }}
{{- $_ = mergeOverwrite $metadata.labels $labels }}
{{- /* The NetworkPolicy opens the gRPC port to pods with this label. */}}
{{- if not .usesRpc }}{{ $_ = unset $metadata.labels "app.kubernetes.io/part-of" }}{{ end }}
{{- dict "metadata" $metadata "spec" $pod | toYaml }}
{{- end -}}

{{/* The spec of a tool's Job. Arguments: own (the Job's values), template, data (the volume source
of the data directory). */}}
{{- define "varve.toolJobSpec" -}}
{{- $template := deepCopy .template }}
{{- $_ := set $template.spec "volumes" (append $template.spec.volumes (merge (dict "name" "data") .data)) -}}
backoffLimit: {{ dig "backoffLimit" 6 .own | int }}
podFailurePolicy:
  rules:
    # Evictions and lost machines do not count toward backoffLimit.
    - action: Ignore
      onPodConditions: [{type: DisruptionTarget, status: "True"}]
    # A retry cannot fix an invalid command line (2), and would repeat a complete snapshot (3).
    - action: FailJob
      onExitCodes: {containerName: varve, operator: In, values: [2, 3]}
template:
  {{- toYaml $template | nindent 2 }}
{{- end -}}

{{/* The labels of a tool's objects. Arguments: root, name. */}}
{{- define "varve.toolLabels" -}}
{{- set (include "varve.labels" .root | fromYaml) "app.kubernetes.io/name" (printf "varve.%s" .name) | toYaml }}
{{- end -}}

{{/* The name of a tool's CronJob, which is limited to 52 characters. Arguments: root, name. */}}
{{- define "varve.cronJobName" -}}
{{- $prefix := include "varve.name" .root -}}
{{- if gt (len $prefix) 44 }}{{ $prefix = printf "%s-%s" (trunc 35 $prefix) (sha256sum $prefix | trunc 8) }}{{ end -}}
{{ $prefix }}-{{ .name }}
{{- end -}}

{{/* The name of a tool's service account. Arguments: root, name, own. */}}
{{- define "varve.toolAccountName" -}}
{{- $account := .own.serviceAccount | default dict -}}
{{ $account.name | default (ternary (include "varve.cronJobName" .) (include "varve.serviceAccount" .root) (eq true $account.create)) }}
{{- end -}}

{{/* A tool's CronJob, and its service account if the chart creates one. Arguments: the arguments of
varve.toolPodTemplate, schedule (further fields of the CronJob's spec), data, and optionally suffix,
which names a second CronJob of the tool. */}}
{{- define "varve.toolCronJob" -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ dict "root" .root "name" (.suffix | default .name) | include "varve.cronJobName" }}
  namespace: {{ quote .root.Release.Namespace }}
  labels:
    {{- include "varve.toolLabels" . | nindent 4 }}
spec:
  {{- toYaml .schedule | nindent 2 }}
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata:
      labels:
        {{- include "varve.toolLabels" . | nindent 8 }}
    spec:
      {{- $template := include "varve.toolPodTemplate" . | fromYaml }}
      {{- dict "own" .own "template" $template "data" .data | include "varve.toolJobSpec" | nindent 6 }}
{{- if and (.own.serviceAccount).create (not .suffix) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "varve.toolAccountName" . }}
  namespace: {{ quote .root.Release.Namespace }}
  labels:
    {{- include "varve.toolLabels" . | nindent 4 }}
  {{- with .own.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
{{- end -}}

{{/* Non-empty if restore.args has the given flag. Arguments: root, flag. */}}
{{- define "varve.restoreHasFlag" -}}
{{- range (index . 0).Values.restore.args }}
{{- if eq (splitList "=" . | first) (index $ 1) }}yes{{ end }}
{{- end }}
{{- end -}}

{{/* The schedule of the backup's verification. Empty if it is disabled. */}}
{{- define "varve.verifySchedule" -}}
{{ dig "verifySchedule" "30 3 * * 0" .Values.backup }}
{{- end -}}

{{/* The selector of the metrics of a tool's CronJob. Arguments: root, name. */}}
{{- define "varve.cronJobSelector" -}}
{{ printf "{namespace=%q, cronjob=%q}" .root.Release.Namespace (include "varve.cronJobName" .) }}
{{- end -}}

{{/* The expression of VarveBackupTooOld for one CronJob. Arguments: root, name, expr, maxAge. */}}
{{- define "varve.cronJobTooOld" -}}
{{- $unit := regexFind "[mhd]$" .maxAge }}
{{- $seconds := mul (trimSuffix $unit .maxAge | atoi) (get (dict "m" 60 "h" 3600 "d" 86400) $unit) }}
{{- $expr := regexReplaceAllLiteral "\\{cronjob=[^}]*\\}" .expr (include "varve.cronJobSelector" .) | trim }}
{{- regexReplaceAllLiteral "> [0-9 *]+$" $expr (printf "> %d" $seconds) }}
{{- end -}}

{{/* Adapts the alert VarveBackupTooOld to this release. Arguments: root, rule. */}}
{{- define "varve.adaptBackupAlert" -}}
{{- $values := .root.Values.backup }}
{{- $backup := dict "root" .root "name" "backup" "expr" .rule.expr "maxAge" ($values.maxAge | default "13h") }}
{{- /* The CronJob exists, so missing metrics mean that a failing backup would go unnoticed. */}}
{{- $terms := list (include "varve.cronJobTooOld" $backup) (printf "absent(kube_cronjob_created%s)" (include "varve.cronJobSelector" $backup)) }}
{{- if include "varve.verifySchedule" .root }}
{{- $verify := dict "root" .root "name" "verify" "expr" .rule.expr "maxAge" ($values.verifyMaxAge | default "8d") }}
{{- $terms = append $terms (include "varve.cronJobTooOld" $verify) }}
{{- end }}
{{- $_ := set .rule "expr" (join "\nor " $terms) }}
{{- end -}}
