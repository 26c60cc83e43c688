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

{{- /* Not empty for a setting or a variable that no ConfigMap and no pod may show. A URL with a password counts too. */ -}}
{{- define "coreline.isSecret" -}}
{{- if or (regexMatch "(?i)(password|secret|secret.(access.)?key|jaas.config|keystore.key|[._]token|user.info)$" .name) (regexMatch "://[^/,]*:[^/,]*@" .text) }}true{{ end -}}
{{- end -}}

{{- define "coreline.variable" -}}
KAFKA_{{ . | replace "_" "__" | replace "-" "___" | replace "." "_" | upper }}
{{- end -}}

{{- /*
Sorts `settings` and `env`, as JSON:
  file    the settings of the ConfigMap
  secret  the variables of the Secret
  env     the variables of the pod
  given   the text of each setting by the name of its variable; "?" for one that only the pod can read
*/ -}}
{{- define "coreline.sorted" -}}
{{- $all := dict }}{{ $file := dict }}{{ $secret := dict }}{{ $env := list }}{{ $given := dict -}}
{{- include "coreline.flatten" (dict "from" .Values.settings "into" $all "prefix" "") -}}
{{- range $name, $value := $all -}}
  {{- $variable := include "coreline.variable" $name }}{{ $text := toString $value -}}
  {{- $_ := set $given $variable $text -}}
  {{- if include "coreline.isSecret" (dict "name" $name "text" $text) -}}
    {{- if not (kindIs "string" $value) }}{{ fail (printf "settings: %s: write it in quotes, or give it with --set-string" $name) }}{{ end -}}
    {{- $_ := set $secret $variable $text -}}
  {{- else -}}
    {{- $_ := set $file $name $value -}}
  {{- end -}}
{{- end -}}
{{- range .Values.env -}}
  {{- $text := ternary "?" (toString (.value | default "")) (hasKey . "valueFrom") -}}
  {{- if hasPrefix "KAFKA_" .name }}{{ $_ := set $given (.name | replace "KAFKA_CFG_" "KAFKA_") $text }}{{ end -}}
  {{- /* Kubernetes expands $(NAME) only in a pod. */ -}}
  {{- if and .value (not (contains "$(" $text)) (include "coreline.isSecret" (dict "name" .name "text" $text)) -}}
    {{- $_ := set $secret .name $text -}}
  {{- else -}}
    {{- $env = append $env . -}}
  {{- end -}}
{{- end -}}
{{- toJson (dict "file" $file "secret" $secret "env" $env "given" $given) -}}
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
{{- range $key, $value := mergeOverwrite $all (include "coreline.sorted" . | fromJson).file }}
{{ $key | quote }} = {{ toJson $value }}
{{- end }}
{{- end -}}
