{{- range $name, $worker := .Values.workers }}
{{- $values := dict "root" $ "own" $worker | include "varve.workloadValues" | fromJson }}
{{- with dict "Values" $values "Release" $.Release "Chart" $.Chart }}
{{- $full := printf "%s-%s" (include "varve.name" .) $name }}
{{- $selector := include "varve.workerSelector" (list . $name) }}
{{- /* Stopped workers have no Deployment, because Helm cannot set the replicas that an autoscaler owns. */}}
{{- $isRunning := and (int .Values.replicas) (dig "replicas" 1 $worker | int) }}
{{- if $isRunning }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $full }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  {{- if not $worker.autoscaling }}
  replicas: {{ $worker.replicas | default 1 }}
  {{- end }}
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    metadata:
      {{- dict "root" . "labels" $selector | include "varve.podMetadata" | nindent 6 }}
    spec:
      {{- dict "root" . "roles" $worker.roles "resources" $worker.resources "defaultMemory" "2Gi" "selector" $selector "isStateful" false | include "varve.pod" | nindent 6 }}
        # Workers store only caches and temporary files. Each new pod joins as a new node.
        - name: data
          {{- with $worker.volume }}
          ephemeral:
            volumeClaimTemplate:
              spec:
                {{- dict "root" $ "volume" . | include "varve.claim" | nindent 16 }}
          {{- else }}
          emptyDir: {}
          {{- end }}
{{- with dict "root" . "name" $full "selector" $selector "budget" $worker.podDisruptionBudget | include "varve.disruptionBudget" }}
---
{{ . }}
{{- end }}
---
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $full }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  {{- with .Values.service.trafficDistribution }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector:
    {{- $selector | nindent 4 }}
  ports:
    - name: http
      port: 9009
      targetPort: http
    {{- if has "querier" $worker.roles }}
    {{- include "varve.storePort" . | nindent 4 }}
    {{- end }}
{{- with and $isRunning $worker.autoscaling }}
{{- if not (or (dig "resources" "requests" "cpu" "" $worker) (dig "resources" "limits" "cpu" "" $worker)) }}
{{- fail (printf "set workers.%s.resources.requests.cpu: autoscaling is based on CPU usage relative to the request" $name) }}
{{- end }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $full }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" $ | nindent 4 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ $full }}
  minReplicas: {{ $worker.replicas | default 1 }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: {{ .targetCPUUtilizationPercentage | default 70 }}
{{- end }}
---
{{- end }}
{{- end }}
