{{/* The configuration and limits of the tools, with the keys config and limits. They omit the
sections that refer to the credentials of users and of other services. */}}
{{- define "varve.toolSettings" -}}
{{- $config := omit (include "varve.config" . | fromYaml) "auth" "federation" "ruler" "server" "zone_lookup" }}
{{- $limits := .Values.limits | default dict | deepCopy }}
{{- range list $limits (($config.limits).inline | default dict) }}
{{- range append (values (.tenants | default dict)) .defaults }}
{{- if . }}{{ $_ := unset . "alertmanagers" }}{{ end }}
{{- end }}
{{- end }}
{{- dict "config" $config "limits" $limits | toJson }}
{{- end -}}

{{/* Non-empty if the given variable only configures clients, such as `varve cluster`. */}}
{{- define "varve.isClientVariable" -}}
{{- if has . (list "VARVE_URL" "VARVE_TOKEN" "VARVE_CA_FILE" "VARVE_IDENTITY_FILE") }}yes{{ end -}}
{{- end -}}

{{/* Selects the top-level credentials that a tool needs. If the chart cannot see who uses a Secret,
the tool gets it. Returns the keys values (the chart's values without the other variables) and omittedPaths
(the mount paths of the other Secrets). Arguments: the arguments of varve.toolPodTemplate. */}}
{{- define "varve.inheritedValues" -}}
{{- $values := deepCopy .root.Values }}
{{- $config := $values.config | default dict }}
{{- $overrides := $values.jobSecrets | default dict }}
{{- $settings := include "varve.toolSettings" .root | fromJson }}
{{- /* The texts that the tool and the servers read. References to variables and files are searched in them. */}}
{{- $ownText := list $values.extraArgs .args .own.env | toJson }}
{{- $toolText := print (toJson $settings) $ownText }}
{{- $serverText := list $config $values.limits | toJson }}
{{- /* The chart cannot search the files in Secrets. Only an import may rely on top-level variables for
the objstore file of its source, as in release 0.2.0. */}}
{{- $toolReadsUnknownFile := or ($config.bucket).objstore_config_file ($config.limits).file (and (eq .name "import") (.objstore).name) }}
{{- $serverReadsUnknownFile := or ($config.server).web_config_file ($config.auth).file }}

{{- /* Iterate backward, because a variable can refer to earlier variables. */}}
{{- $env := list }}
{{- $defined := list }}
{{- range .own.env }}{{ $defined = append $defined .name }}{{ end }}
{{- range reverse ($values.env | default list) }}
{{- $reference := printf "\\$[{(]%s\\b" (regexQuoteMeta .name) }}
{{- $secret := ((.valueFrom).secretKeyRef).name | default "" }}
{{- $isForBucket := regexMatch "(?i)^(AWS|AZURE|GOOGLE|SSL)_|_PROXY$" .name }}
{{- $isForServer := and (regexMatch $reference $serverText) (not $isForBucket) (or $secret (not $toolReadsUnknownFile)) }}
{{- $isUnrelated := or $isForServer (include "varve.isClientVariable" .name) (hasPrefix "OTEL_" .name) }}
{{- if dig $secret (or (regexMatch $reference $toolText) (not $isUnrelated)) $overrides }}
{{- $env = prepend $env . }}
{{- $defined = append $defined .name }}
{{- $toolText = print $toolText (toJson .value) }}
{{- $ownText = print $ownText (toJson .value) }}
{{- else }}
{{- $serverText = print $serverText (toJson .value) }}
{{- end }}
{{- end }}
{{- $_ := set $values "env" $env }}

{{- /* The keys of a Secret in envFrom are unknown, so it may provide any missing variable. */}}
{{- $_ = set $values.bucket "existingSecret" (.own.bucketSecret | default $values.bucket.existingSecret) }}
{{- $needsEnvFrom := or (not $values.bucket.existingSecret) $toolReadsUnknownFile }}
{{- range regexFindAll "\\$[{(][A-Za-z_]\\w*" $toolText -1 }}
{{- if not (has (substr 2 -1 .) $defined) }}{{ $needsEnvFrom = true }}{{ end }}
{{- end }}
{{- $envFrom := list }}
{{- range $values.envFrom }}
{{- if or (not .secretRef) (dig ((.secretRef).name | default "") $needsEnvFrom $overrides) }}
{{- $envFrom = append $envFrom . }}
{{- end }}
{{- end }}
{{- $_ = set $values "envFrom" $envFrom }}

{{- /* The name of the Secret, or of another volume with credentials, by mount path. */}}
{{- $secrets := dict }}
{{- range $values.access.secrets }}{{ $_ = set $secrets (printf "/etc/varve-secrets/%s" .) . }}{{ end }}
{{- range $volume := $values.extraVolumes }}
{{- range $values.extraVolumeMounts }}
{{- if and (eq .name $volume.name) (or $volume.secret $volume.projected $volume.csi) }}
{{- $_ = set $secrets .mountPath (($volume.secret).secretName | default $volume.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- $usedConfig := .usesRpc | ternary $settings.config (omit $settings.config "rpc") }}
{{- $toolText = print (toJson $usedConfig) $ownText }}
{{- $omittedPaths := list }}
{{- range $path, $name := $secrets }}
{{- $reference := printf "%s[^\\w.-]" (trimSuffix "/" $path | regexQuoteMeta) }}
{{- $isForTool := or (regexMatch $reference $toolText) (hasPrefix "/etc/ssl" $path) }}
{{- $isForServer := or (regexMatch $reference $serverText) $serverReadsUnknownFile }}
{{- if not (dig $name (or $isForTool (not $isForServer)) $overrides) }}
{{- $omittedPaths = append $omittedPaths $path }}
{{- end }}
{{- end }}
{{- dict "values" $values "omittedPaths" $omittedPaths | toJson }}
{{- end -}}
