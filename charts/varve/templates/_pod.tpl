{{/* A pod of Varve: (root, roles, resources, selector). Without roles it has all. */}}
{{- define "varve.pod" -}}
{{- $roles := .roles }}
{{- $resources := .resources }}
{{- $selector := .selector }}
{{- with .root -}}
serviceAccountName: {{ include "varve.serviceAccount" . }}
automountServiceAccountToken: false
# Variables such as VARVE_PORT, which Kubernetes makes of services, are not for Varve.
enableServiceLinks: false
terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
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
# Over zones and machines as evenly as there is room.
topologySpreadConstraints:
  {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels:
        {{- $selector | nindent 8 }}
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
      # Also what it tells others: an address that is one pod's only.
      - --grpc-listen=$(POD_IP):9095
    env:
      - name: POD_IP
        valueFrom:
          fieldRef:
            fieldPath: status.podIP
      {{- if not (dig "cluster" "zone" "" .Values.config) }}
      # The replicas of a partition are in different zones. Kubernetes copies this label
      # from the machine since 1.35; before, the zone is empty.
      - name: VARVE_ZONE
        valueFrom:
          fieldRef:
            fieldPath: metadata.labels['topology.kubernetes.io/zone']
      {{- end }}
      {{- with .Values.env }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
    {{- with .Values.bucket.existingSecret }}
    envFrom:
      - secretRef:
          name: {{ . }}
    {{- end }}
    ports:
      - name: http
        containerPort: 9009
      - name: grpc
        containerPort: 9095
    readinessProbe:
      httpGet:
        path: /-/ready
        port: http
        scheme: {{ include "varve.scheme" . | upper }}
      periodSeconds: 5
    livenessProbe:
      httpGet:
        path: /-/healthy
        port: http
        scheme: {{ include "varve.scheme" . | upper }}
      timeoutSeconds: 10
      failureThreshold: 6
    lifecycle:
      # Until the service sends nothing here any more.
      preStop:
        sleep:
          seconds: 5
    {{- with $resources }}
    resources:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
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
volumes:
  - name: config
    configMap:
      name: {{ include "varve.name" . }}
  {{- /* By number: the name of a Secret may have dots, that of a volume may not. */}}
  {{- range $index, $name := .Values.access.secrets }}
  - name: secret-{{ $index }}
    secret:
      secretName: {{ $name }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* What all pods have beside the labels of their kind: (root, labels). */}}
{{- define "varve.podMetadata" -}}
labels:
  {{- .labels | nindent 2 }}
  app.kubernetes.io/part-of: varve
  {{- with .root.Values.podLabels }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
annotations:
  # Varve reads its configuration when it starts, so a change restarts the pods.
  checksum/config: {{ include "varve.config" .root | sha256sum }}
  {{- with .root.Values.podAnnotations }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{- define "varve.image" -}}
{{- $registry := .Values.global.imageRegistry | default .Values.image.registry -}}
{{- $name := printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) -}}
{{ $registry | empty | ternary $name (printf "%s/%s" $registry $name) }}
{{- end -}}
