{{- with (include "coreline.sorted" . | fromJson).secret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "coreline.name" $ }}
  labels: {{- include "coreline.labels" $ | nindent 4 }}
data:
  {{- range $name, $text := . }}
  {{ quote $name }}: {{ b64enc $text | quote }}
  {{- end }}
{{- end }}
