apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "varve.name" . }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "varve.name" . }}-nodes
  # Start pods in parallel. An update still restarts one pod at a time, which is why all zones share
  # this StatefulSet. minReadySeconds gives the pod's replicas time to catch up.
  podManagementPolicy: Parallel
  minReadySeconds: 30
  selector:
    matchLabels:
      {{- include "varve.selector" . | nindent 6 }}
  template:
    metadata:
      {{- dict "root" . "labels" (include "varve.labels" .) | include "varve.podMetadata" | nindent 6 }}
    spec:
      {{- $selector := include "varve.selector" . }}
      {{- dict "root" . "roles" .Values.roles "resources" .Values.resources "defaultMemory" "4Gi" "selector" $selector "isStateful" true | include "varve.pod" | nindent 6 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.volume.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.volume.size }}
