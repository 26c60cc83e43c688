{{- /* `--set settings.num.partitions=6` arrives as nested maps. This joins their keys again, and lists the values of each name. */ -}}
{{- define "coreline.flatten" -}}
{{- range $key, $value := .from -}}
  {{- $name := print $.prefix $key -}}
  {{- if kindIs "map" $value -}}
    {{- include "coreline.flatten" (dict "from" $value "into" $.into "prefix" (print $name ".")) -}}
  {{- else -}}
    {{- $_ := set $.into $name (append (get $.into $name | default list) $value) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- /* The text that was written, of a value whose type YAML has guessed. Where that cannot be told, `wrong` gets a reason under the name. */ -}}
{{- define "coreline.text" -}}
{{- $quoteIt := printf "%s: write it in quotes, or give it with --set-string" .name -}}
{{- if kindIs "invalid" .value -}}
{{- else if kindIs "string" .value }}{{ .value }}
{{- else if include "coreline.isSecret" (dict "name" .name "text" "") }}{{ $_ := set .wrong .name $quoteIt }}
{{- else if kindIs "slice" .value -}}
  {{- $items := list -}}
  {{- range .value }}{{ $items = append $items (include "coreline.text" (dict "name" $.name "value" . "wrong" $.wrong)) }}{{ end -}}
  {{- join (ternary ";" "," (eq .name "super.users")) $items -}}
{{- else if kindIs "bool" .value -}}
  {{- if regexMatch `\.(mode|listen|level)$|^ssl\.kernel\.enable$` .name }}{{ ternary "on" "off" .value }}
  {{- else if eq .name "broker.rack" }}{{ $_ := set .wrong .name $quoteIt }}
  {{- else }}{{ .value }}{{ end -}}
{{- else if kindIs "float64" .value -}}
  {{- /* Helm reads the numbers of a file as floats. Kafka's "no limit", the largest long, is the only larger one that can be told. */ -}}
  {{- if eq .value 9223372036854775807.0 }}9223372036854775807
  {{- else if or (ge .value 9007199254740992.0) (le .value -9007199254740992.0) }}{{ $_ := set .wrong .name $quoteIt }}
  {{- else if and (eq .name "broker.rack") (ne .value (floor .value)) }}{{ $_ := set .wrong .name $quoteIt }}
  {{- else }}{{ toJson .value }}{{ end -}}
{{- else if kindIs "map" .value }}{{ $_ := set .wrong .name $quoteIt }}
{{- else }}{{ .value }}{{ end -}}
{{- end -}}

{{- /* The text of a setting that may have come in two forms. Helm does not tell their order, but only --set gives integers. */ -}}
{{- define "coreline.latest" -}}
{{- $all := list }}{{ $ofSet := list -}}
{{- range .values -}}
  {{- $text := include "coreline.text" (dict "name" $.name "value" . "wrong" $.wrong) -}}
  {{- $all = append $all $text }}{{ if kindIs "int64" . }}{{ $ofSet = append $ofSet $text }}{{ end -}}
{{- end -}}
{{- $latest := $ofSet | default $all | uniq -}}
{{- if gt (len $latest) 1 -}}
  {{- $_ := set .wrong .name (printf "%s has two values, one under that name and one in nested maps, which --set makes of dots. To override the first, write --set 'settings.%s=VALUE'" .name (replace "." "\\." .name)) -}}
{{- end -}}
{{- first $latest -}}
{{- end -}}

{{- /* Not empty for a setting or a variable that no ConfigMap and no pod may show. A URL with a password counts too. */ -}}
{{- define "coreline.isSecret" -}}
{{- if or (regexMatch "(?i)(password|secret|secret.(access.)?key|jaas.config|keystore.key|[._]token|user.info)$" .name) (regexMatch "://[^/,]*:[^/,]*@" .text) }}true{{ end -}}
{{- end -}}

{{- /*
Sorts `settings` and `env`, as JSON, and refuses all that would not apply:
  file    the settings of the ConfigMap
  secret  the variables of the Secret
  env     the variables of the pod
  given   the text of each setting by the name of its variable; "?" for one that only the pod can read
*/ -}}
{{- define "coreline.sorted" -}}
{{- $all := dict }}{{ $file := dict }}{{ $secret := dict }}{{ $env := list }}{{ $given := dict }}{{ $wrong := list }}{{ $unclear := dict }}{{ $shared := dict -}}
{{- range .Values.env -}}
  {{- $text := ternary "?" (toString (.value | default "")) (hasKey . "valueFrom") -}}
  {{- if and $text (hasPrefix "KAFKA_" .name) -}}
    {{- $variable := .name | replace "KAFKA_CFG_" "KAFKA_" -}}
    {{- if ne (get $given $variable | default $text) $text -}}
      {{- $wrong = append $wrong (printf "env has two values for %s, with or without CFG_: remove one of them" $variable) -}}
    {{- end -}}
    {{- $_ := set $given $variable $text -}}
  {{- end -}}
  {{- /* Kubernetes expands $(NAME) only in a pod. */ -}}
  {{- if and .value (not (contains "$(" $text)) (include "coreline.isSecret" (dict "name" .name "text" $text)) -}}
    {{- $_ := set $secret .name $text -}}
  {{- else -}}
    {{- $env = append $env . -}}
  {{- end -}}
{{- end -}}
{{- include "coreline.flatten" (dict "from" .Values.settings "into" $all "prefix" "") -}}
{{- range $name, $values := $all -}}
  {{- $text := include "coreline.latest" (dict "name" $name "values" $values "wrong" $unclear) -}}
  {{- $variable := print "KAFKA_" ($name | replace "_" "__" | replace "-" "___" | replace "." "_" | upper) -}}
  {{- /* A name without a value is not set. An empty text or list may mean something, as for log.cleanup.policy. */ -}}
  {{- if or $text (has "" $values) (has list $values) -}}
    {{- if and $text (ne (get $given $variable | default $text) $text) -}}
      {{- $wrong = append $wrong (printf "%s would be overridden by %s in env: remove one of them" $name $variable) -}}
    {{- end -}}
    {{- if $text }}{{ $_ := set $given $variable $text }}{{ end -}}
    {{- if not (regexMatch `\$\{|\$\(POD_(NAME|IP)\)` $text) }}{{ $_ := set $shared $name $text }}{{ end -}}
    {{- if include "coreline.isSecret" (dict "name" $name "text" $text) -}}
      {{- $_ := set $secret $variable $text -}}
    {{- else if regexMatch `\$\((POD_NAME|POD_IP|NODES_DOMAIN)\)` $text -}}
      {{- $env = append $env (dict "name" $variable "value" $text) -}}
    {{- else -}}
      {{- $_ := set $file $name $text -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- range $name, $why := dict "log.dirs" "its volume" "log.dir" "its volume" "node.id" "its number" "broker.id" "its number" -}}
  {{- if hasKey $given (print "KAFKA_" ($name | replace "." "_" | upper)) -}}
    {{- $wrong = append $wrong (printf "%s follows for each pod from %s: remove it" $name $why) -}}
  {{- end -}}
{{- end -}}
{{- range $name, $port := dict "admin.listen" "9644" "cluster.listen" "9093" -}}
  {{- $address := get $given (print "KAFKA_" ($name | replace "." "_" | upper)) -}}
  {{- if and (regexMatch ":[0-9]+$" $address) (not (hasSuffix (print ":" $port) $address)) -}}
    {{- $wrong = append $wrong (printf "%s must have port %s, which the services and the probes use" $name $port) -}}
  {{- end -}}
{{- end -}}
{{- range $name := list "advertised.listeners" "cluster.advertise" -}}
  {{- if and (gt (int $.Values.replicas) 1) (get $shared $name) -}}
    {{- $wrong = append $wrong (printf "%s would give all pods one address: put $(POD_NAME) into it, here or in env" $name) -}}
  {{- end -}}
{{- end -}}
{{- if and (contains "${" (get $given "KAFKA_LISTENERS")) (not $given.KAFKA_ADVERTISED_LISTENERS) -}}
  {{- $wrong = append $wrong "listeners has a placeholder, so the pod's address cannot be put into it: also set advertised.listeners" -}}
{{- end -}}
{{- if and .Values.zoneAsRack $given.KAFKA_BROKER_RACK }}{{ $wrong = append $wrong "broker.rack is set, and zoneAsRack too: remove one of them" }}{{ end -}}
{{- $wrong = concat (values $unclear | sortAlpha) $wrong -}}
{{- if $wrong }}{{ fail (print "settings: " (join "; " $wrong)) }}{{ end -}}
{{- toJson (dict "file" $file "secret" $secret "env" $env "given" $given) -}}
{{- end -}}

{{- /*
Not empty for a single pod that must keep the port between nodes closed, because its clients may have to log in and nothing protects that
port. Every other single pod is a cluster of one node, which further pods can join while it runs.
*/ -}}
{{- define "coreline.isClosed" -}}
{{- $given := (include "coreline.sorted" . | fromJson).given -}}
{{- $protocols := list $given.KAFKA_LISTENERS $given.KAFKA_LISTENER_SECURITY_PROTOCOL_MAP $given.KAFKA_SECURITY_INTER_BROKER_PROTOCOL -}}
{{- $isSecured := regexMatch "(?i)ssl|sasl|authoriz|[?]" (concat (keys $given) (compact $protocols) | join ",") -}}
{{- $mayOpen := or $given.KAFKA_CLUSTER_SSL_KEYSTORE_LOCATION $given.KAFKA_CLUSTER_JOIN (regexMatch `(?i)\bCLUSTER\b` ($given.KAFKA_INSECURE_LISTENERS | default "")) -}}
{{- if and (eq (int .Values.replicas) 1) $isSecured (not $mayOpen) }}true{{ end -}}
{{- end -}}
