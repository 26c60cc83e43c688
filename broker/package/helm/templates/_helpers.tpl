{{- /* Short enough for the label that Kubernetes derives from it. */ -}}
{{- define "coreline.name" -}}
{{- ternary .Release.Name (printf "%s-coreline" .Release.Name) (contains "coreline" .Release.Name) | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{- define "coreline.nodesDomain" -}}
{{ include "coreline.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "coreline.selector" -}}
app.kubernetes.io/name: coreline
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "coreline.labels" -}}
{{ include "coreline.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}
