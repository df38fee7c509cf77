{{/* The pod spec. Arguments: root, roles (empty means all), resources, selector. */}}
{{- define "varve.pod" -}}
{{- $roles := .roles }}
{{- $resources := .resources }}
{{- $selector := .selector }}
{{- with .root -}}
serviceAccountName: {{ include "varve.serviceAccount" . }}
automountServiceAccountToken: false
# Keep Kubernetes from injecting service variables such as VARVE_PORT, which are not settings.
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
# Spread pods over zones and nodes on a best-effort basis.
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
      # This address is also advertised to other pods, so it must be unique to the pod.
      - --grpc-listen=$(POD_IP):9095
    env:
      - name: POD_IP
        valueFrom:
          fieldRef:
            fieldPath: status.podIP
      {{- if not (dig "cluster" "zone" "" .Values.config) }}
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
      # Wait until the pod has been removed from the Service's endpoints.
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
  {{- /* Name volumes by index, because Secret names may contain dots but volume names may not. */}}
  {{- range $index, $name := .Values.access.secrets }}
  - name: secret-{{ $index }}
    secret:
      secretName: {{ $name }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* Labels and annotations of all pods. Arguments: root, labels (the workload's own labels). */}}
{{- define "varve.podMetadata" -}}
labels:
  {{- .labels | nindent 2 }}
  app.kubernetes.io/part-of: varve
  {{- with .root.Values.podLabels }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
annotations:
  # Varve reads its configuration only at startup, so a change must restart the pods.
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
