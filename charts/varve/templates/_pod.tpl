{{/* The pod spec. Arguments: root, roles (empty means all), resources, defaultMemory,
selector, isStateful. */}}
{{- define "varve.pod" -}}
{{- $roles := .roles }}
{{- $resources := deepCopy (.resources | default dict) }}
{{- /* The defaults are not in values.yaml, where a request could exceed a lower limit of the user. */}}
{{- $requests := $resources.requests | default dict }}
{{- $limits := $resources.limits | default dict }}
{{- $limit := $limits.memory | default $requests.memory | default .defaultMemory }}
{{- $_ := set $resources "limits" (set $limits "memory" $limit) }}
{{- $_ = set $resources "requests" (set $requests "memory" ($requests.memory | default $limit)) }}
{{- if not (or (hasKey $requests "cpu") $limits.cpu) }}
{{- $_ = set $requests "cpu" "250m" }}
{{- end }}
{{- $selector := .selector }}
{{- $advertisesName := and .isStateful (include "varve.advertisesNames" .root) }}
{{- $readsNode := and .isStateful (.root.Values.zoneFromNode | default false) }}
{{- $ruleConfigMaps := list }}
{{- range .root.Values.rules.configMaps }}
{{- $ruleConfigMaps = append $ruleConfigMaps .name | uniq }}
{{- end }}
{{- with .root -}}
serviceAccountName: {{ include "varve.serviceAccount" . }}
{{- $isRuler := or (not $roles) (has "ruler" $roles) }}
{{- $selectors := (((include "varve.config" . | fromYaml).ruler).kubernetes).prometheus_rules }}
# Pods call the Kubernetes API only to read their node's zone and PrometheusRule objects.
automountServiceAccountToken: {{ or $readsNode (and $isRuler (not (empty $selectors))) }}
# Keep Kubernetes from injecting service variables such as VARVE_PORT, which are not settings.
enableServiceLinks: false
terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
{{- with .Values.podSecurityContext }}
securityContext:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with .Values.global.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "map" . }}{{ .name }}{{ else }}{{ . }}{{ end }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.affinity }}
affinity:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- range . }}
  {{- $pods := .labelSelector | default (dict "matchLabels" (fromYaml $selector)) }}
  - {{- set (deepCopy .) "labelSelector" $pods | toYaml | nindent 4 }}
  {{- end }}
{{- end }}
{{- with .Values.initContainers }}
initContainers:
  {{- toYaml . | nindent 2 }}
{{- end }}
containers:
  - name: varve
    image: {{ include "varve.image" . }}
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    command: [varve, run]
    args:
      - --config-file=/etc/varve/varve.yaml
      - --data-dir=/data
      {{- with $roles }}
      - --roles={{ join "," . }}
      {{- end }}
      {{- with .Values.bucket.url }}
      - --bucket-url={{ . }}
      {{- end }}
      - --http-listen={{ .Values.ipv6 | ternary "[::]" "0.0.0.0" }}:9009
      # Workers also advertise this address, so it must be unique to the pod.
      - --grpc-listen=$(POD_IP):9095
      {{- with .Values.extraArgs }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
    env:
      - name: POD_IP
        valueFrom:
          fieldRef:
            fieldPath: status.podIP
      {{- if $advertisesName }}
      - name: STATEFUL_POD_NAME
        valueFrom:
          fieldRef:
            fieldPath: metadata.name
      # The resolver's search path adds the cluster domain.
      - name: VARVE_ADVERTISE_ADDRESS
        value: $(STATEFUL_POD_NAME).{{ include "varve.name" . }}-nodes.{{ .Release.Namespace }}.svc:9095
      {{- end }}
      {{- if $readsNode }}
      - name: VARVE_ZONE_FROM_NODE
        valueFrom:
          fieldRef:
            fieldPath: spec.nodeName
      {{- else if not (dig "cluster" "zone" "" .Values.config) }}
      # Varve places the replicas of a partition in different zones. Kubernetes 1.35 and later copy
      # this label from the node; on older versions, the zone is empty.
      - name: VARVE_ZONE
        valueFrom:
          fieldRef:
            fieldPath: metadata.labels['topology.kubernetes.io/zone']
      {{- end }}
      {{- with .Values.env }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
    {{- if or .Values.bucket.existingSecret .Values.envFrom }}
    envFrom:
      {{- with .Values.envFrom }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- /* The last source takes precedence, so other Secrets cannot replace the credentials. */}}
      {{- with .Values.bucket.existingSecret }}
      - secretRef:
          name: {{ . }}
      {{- end }}
    {{- end }}
    ports:
      - name: http
        containerPort: 9009
      - name: grpc
        containerPort: 9095
    {{- dict "root" . "advertisesName" $advertisesName | include "varve.probes" | nindent 4 }}
    lifecycle:
      # Wait until the pod has been removed from the Service's endpoints.
      preStop:
        sleep:
          seconds: 5
    resources:
      {{- toYaml $resources | nindent 6 }}
    {{- with .Values.securityContext }}
    securityContext:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    volumeMounts:
      - name: data
        mountPath: /data
      - name: config
        mountPath: /etc/varve
      {{- range $index, $name := .Values.access.secrets }}
      - name: secret-{{ $index }}
        mountPath: /etc/varve-secrets/{{ $name }}
        readOnly: true
      {{- end }}
      {{- if .Values.rules.files }}
      - name: rule-files
        mountPath: /etc/varve-rules/files
      {{- end }}
      {{- range $index, $name := $ruleConfigMaps }}
      - name: rules-{{ $index }}
        mountPath: /etc/varve-rules/configmaps/{{ $name }}
      {{- end }}
      {{- with .Values.extraVolumeMounts }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
  {{- with .Values.extraContainers }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
volumes:
  - name: config
    configMap:
      name: {{ include "varve.name" . }}
  {{- /* Name volumes by index, because Secret names may contain dots but volume names may not. */}}
  {{- range $index, $name := .Values.access.secrets }}
  - name: secret-{{ $index }}
    secret:
      secretName: {{ $name }}
  {{- end }}
  {{- if .Values.rules.files }}
  - name: rule-files
    configMap:
      name: {{ include "varve.name" . }}-rule-files
  {{- end }}
  {{- range $index, $name := $ruleConfigMaps }}
  - name: rules-{{ $index }}
    configMap:
      name: {{ quote $name }}
      # A missing rule ConfigMap must not keep an ingester from starting.
      optional: true
  {{- end }}
  {{- with .Values.extraVolumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* The probes of the Varve container. Arguments: root, advertisesName. */}}
{{- define "varve.probes" -}}
{{- $readiness := dict "periodSeconds" 5 }}
{{- $probes := dict "readinessProbe" $readiness "livenessProbe" (dict "timeoutSeconds" 10 "failureThreshold" 6) }}
{{- if .root.Values.startupProbe }}
{{- $_ := set $probes "startupProbe" dict }}
{{- end }}
{{- range $name, $probe := $probes }}
{{- $path := eq $name "readinessProbe" | ternary "/-/ready" "/-/healthy" }}
{{- $_ := set $probe "httpGet" (dict "path" $path "port" "http" "scheme" (include "varve.scheme" $.root | upper)) }}
{{- $_ = mergeOverwrite $probe (index $.root.Values $name | default dict) }}
{{- end }}
{{- /* The cluster's DNS may return the pod's former address for 30 s. Until other pods can reach
this pod, neither an update nor an eviction may stop another one. */}}
{{- if .advertisesName }}
{{- $delay := dig "initialDelaySeconds" 35 $readiness | int }}
{{- if lt $delay 35 }}
{{- fail (printf "readinessProbe.initialDelaySeconds is %d, but must be at least 35, because DNS may return the former address of a restarted pod" $delay) }}
{{- end }}
{{- $_ := set $readiness "initialDelaySeconds" $delay }}
{{- end }}
{{- toYaml $probes }}
{{- end -}}

{{/* Labels and annotations of all pods. Arguments: root, labels (the workload's own labels). */}}
{{- define "varve.podMetadata" -}}
labels:
  {{- $own := set (fromYaml .labels) "app.kubernetes.io/part-of" "varve" }}
  {{- merge (dict) .root.Values.podLabels $own .root.Values.commonLabels | toYaml | nindent 2 }}
annotations:
  # Varve reads its configuration only at startup, so a change must restart the pods.
  checksum/config: {{ include "varve.config" .root | sha256sum }}
  {{- with .root.Values.podAnnotations }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{/* The pod template of the StatefulSet. */}}
{{- define "varve.statefulPodTemplate" -}}
metadata:
  {{- dict "root" . "labels" (include "varve.labels" .) | include "varve.podMetadata" | nindent 2 }}
spec:
  {{- $selector := include "varve.selector" . }}
  {{- dict "root" . "roles" .Values.roles "resources" .Values.resources "defaultMemory" "4Gi" "selector" $selector "isStateful" true | include "varve.pod" | nindent 2 }}
{{- end -}}

{{- define "varve.image" -}}
{{- $registry := .Values.global.imageRegistry | default .Values.image.registry -}}
{{- $name := printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) -}}
{{- with .Values.image.digest }}{{ $name = printf "%s@%s" $name . }}{{ end -}}
{{ $registry | empty | ternary $name (printf "%s/%s" $registry $name) }}
{{- end -}}
