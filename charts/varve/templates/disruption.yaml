# A partition with three replicas tolerates one unavailable pod, so all zones share one budget.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "varve.name" . }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "varve.selector" . | nindent 6 }}
