# The Service for clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "varve.name" . }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
    app.kubernetes.io/component: clients
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.loadBalancerClass }}
  loadBalancerClass: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.service.trafficDistribution }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector:
    {{- include "varve.frontSelector" . | nindent 4 }}
  ports:
    - name: http
      port: 9009
      targetPort: http
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
    {{- include "varve.storePort" . | nindent 4 }}
---
# The headless Service, which provides the DNS names of the stateful pods and which Prometheus uses
# for discovery. It includes unready pods, because other pods must reach a pod before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "varve.name" . }}-nodes
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "varve.selector" . | nindent 4 }}
  ports:
    - name: grpc
      port: 9095
      targetPort: grpc
    - name: http
      port: 9009
      targetPort: http
