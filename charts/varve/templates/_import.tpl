{{/* The pod template of the import, without its data volume. */}}
{{- define "varve.importPodTemplate" -}}
{{- $import := .Values.import }}
{{- $values := dict "root" . "own" $import | include "varve.workloadValues" | fromJson }}
{{- $root := dict "Values" $values "Release" .Release "Chart" .Chart }}
{{- $pod := dict "root" $root "resources" $import.resources | include "varve.jobPod" | fromYaml }}
{{- $_ := set $pod "affinity" ($import.affinity | default $pod.affinity) }}
{{- /* An import can be killed at any time, and a replaced import must not keep running. */}}
{{- $_ = set $pod "terminationGracePeriodSeconds" 1 }}
{{- /* Kubernetes stops restartable init containers when the import exits. */}}
{{- range $values.extraContainers }}
{{- $_ = set $pod "initContainers" (append ($pod.initContainers | default list) (set . "restartPolicy" "Always")) }}
{{- end }}

{{- $container := first $pod.containers }}
{{- $args := list }}
{{- range $container.args }}
{{- if not (regexMatch "^--(http|grpc)-listen=" .) }}{{ $args = append $args . }}{{ end }}
{{- end }}
{{- with ($import.objstoreSecret).name }}
{{- $key := $import.objstoreSecret.key | default "objstore.yml" }}
{{- $args = append $args (printf "--source-objstore-config-file=/etc/varve-import/%s" $key) }}
{{- $mount := dict "name" "import-source" "mountPath" "/etc/varve-import" "readOnly" true }}
{{- $_ = set $container "volumeMounts" (append $container.volumeMounts $mount) }}
{{- $_ = set $pod "volumes" (append $pod.volumes (dict "name" "import-source" "secret" (dict "secretName" .))) }}
{{- end }}
{{- $_ = set $container "command" (list "varve" "tools" "import") }}
{{- $_ = set $container "args" (concat $args ($import.args | default list)) }}

{{- /* No Service or disruption budget selects this name, because names of workers have no dots. */}}
{{- $labels := dict "app.kubernetes.io/name" "varve.import" "app.kubernetes.io/instance" .Release.Name }}
{{- $metadata := dict "root" $root "labels" (toYaml $labels) | include "varve.podMetadata" | fromYaml }}
{{- $_ = mergeOverwrite $metadata.labels $labels }}
{{- dict "metadata" $metadata "spec" $pod | toYaml }}
{{- end -}}
