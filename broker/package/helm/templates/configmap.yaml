apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "coreline.name" . }}
  labels: {{- include "coreline.labels" . | nindent 4 }}
data:
  coreline.toml: |
    {{- include "coreline.settings" . | trim | nindent 4 }}
  {{- (.Files.Glob "scripts/*").AsConfig | nindent 2 }}
