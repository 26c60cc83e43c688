{{- /* The first three pods found the cluster and later ones join them. No pod's template has the list, so `replicas` restarts none. */ -}}
{{- $join := list -}}
{{- range until (int (min .Values.replicas 3)) -}}
{{- $join = append $join (printf "%s-%d.%s" (include "coreline.name" $) . (include "coreline.nodesDomain" $)) -}}
{{- end -}}
{{- include "coreline.checkReplicas" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "coreline.name" . }}
  labels: {{- include "coreline.labels" . | nindent 4 }}
data:
  coreline.toml: |
    # The release's settings. start.sh adds those of the pod.
    {{- range $name, $text := (include "coreline.sorted" . | fromJson).file }}
    {{ quote $name }} = {{ toJson $text }}
    {{- end }}
  join: {{ ternary "" (join "," $join) (not (empty (include "coreline.isClosed" .))) | quote }}
  {{- (.Files.Glob "scripts/*").AsConfig | nindent 2 }}
