{{- with .Values.ingress }}
{{- if .enabled }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "varve.name" $ }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "varve.labels" $ | nindent 4 }}
  {{- /* Without these annotations, the controllers send HTTP to the pods. Each controller ignores the
  annotations of the other. */}}
  {{- $protocol := dict }}
  {{- if $.Values.access.https }}
  {{- $protocol = dict "alb.ingress.kubernetes.io/backend-protocol" "HTTPS" "alb.ingress.kubernetes.io/healthcheck-protocol" "HTTPS" "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS" }}
  {{- end }}
  {{- with mergeOverwrite $protocol (.annotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .ingressClassName }}
  ingressClassName: {{ . }}
  {{- end }}
  rules:
    {{- $path := .path }}
    {{- range .hosts | default (list "") }}
    - http:
        paths:
          - path: {{ $path }}
            pathType: Prefix
            backend:
              service:
                name: {{ include "varve.name" $ }}
                port:
                  name: http
      {{- with . }}
      host: {{ . }}
      {{- end }}
    {{- end }}
  {{- with .tls }}
  tls:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
