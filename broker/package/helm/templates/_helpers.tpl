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

{{- /* `--set settings.num.partitions=6` arrives as nested maps. This joins their keys again. */ -}}
{{- define "coreline.flatten" -}}
{{- range $key, $value := .from -}}
{{- if kindIs "map" $value -}}
{{- include "coreline.flatten" (dict "from" $value "into" $.into "prefix" (printf "%s%s." $.prefix $key)) -}}
{{- else -}}
{{- $_ := set $.into (printf "%s%s" $.prefix $key) $value -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* The first three pods found the cluster and later ones join them, so adding a node restarts none. */ -}}
{{- define "coreline.settings" -}}
{{- $all := dict "listeners" "PLAINTEXT://0.0.0.0:9092" "admin.listen" "0.0.0.0:9644" -}}
{{- $join := list -}}
{{- range until (int (min .Values.replicas 3)) -}}
{{- $join = append $join (printf "%s-%d.%s" (include "coreline.name" $) . (include "coreline.nodesDomain" $)) -}}
{{- end -}}
{{- if gt (len $join) 1 -}}
{{- $_ := set $all "cluster.join" (join "," $join) -}}
{{- $_ := set $all "cluster.listen" "0.0.0.0:9093" -}}
{{- end -}}
{{- include "coreline.flatten" (dict "from" .Values.settings "into" $all "prefix" "") -}}
{{- range $key, $value := $all }}
{{ $key | quote }} = {{ toJson $value }}
{{- end }}
{{- end -}}
