{{- if and (not .Values.bucket.url) (or (gt (int .Values.replicas) 1) .Values.workers) }}
{{- fail "set bucket.url to a bucket that all pods share, such as s3://metrics/varve; or, to try Varve without one, replicas to 1 and no workers" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "varve.name" . }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "varve.name" . }}-nodes
  # Pods need not wait for each other to start. An update still restarts one after the other,
  # each when the others have learnt the new address of the one before.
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
      {{- dict "root" . "roles" .Values.roles "resources" .Values.resources "selector" $selector | include "varve.pod" | nindent 6 }}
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
