apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "coreline.name" . }}
  labels: {{- include "coreline.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "coreline.selector" . | nindent 6 }}
