{{- $template := include "varve.statefulPodTemplate" . }}
{{- $checksum := sha256sum $template }}
{{- if include "varve.isEnabled" .Values.readinessCheck }}
{{- dict "root" . "checksum" $checksum | include "varve.checkReadiness" }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "varve.name" . }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
  annotations:
    checksum/pod-template: {{ quote $checksum }}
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
    {{- $template | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- dict "root" . "volume" .Values.volume | include "varve.claim" | nindent 8 }}
