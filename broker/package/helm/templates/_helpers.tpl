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

{{- /* Refuses a change of `replicas` that could not end by itself. `helm template` cannot see what runs, and checks nothing. */ -}}
{{- define "coreline.checkReplicas" -}}
{{- $name := include "coreline.name" . }}{{ $wanted := int .Values.replicas -}}
{{- $running := int (dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name)) -}}
{{- if and (eq $running 1) (gt $wanted 1) (not (dig "data" "join" "" (lookup "v1" "ConfigMap" .Release.Namespace $name))) -}}
  {{- fail "replicas: the pod has no port between nodes yet, and Kubernetes would restart it only after new pods have joined it. First upgrade with replicas=1. With logins or TLS, also set cluster.ssl.keystore.location, cluster.ssl.truststore.location and cluster.ssl.nodes then, or add CLUSTER to insecure.listeners" -}}
{{- end -}}
{{- /* A cluster outlives one node, and the pod of the last one that was decommissioned may still count as ready. */ -}}
{{- $serving := list -}}
{{- range $pod := untilStep $wanted (int (max $wanted $running)) 1 -}}
  {{- range dig "status" "conditions" list (lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $pod)) -}}
    {{- if and (eq .type "Ready") (eq .status "True") }}{{ $serving = prepend $serving (add1 $pod) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- if gt (len $serving) 1 -}}
  {{- fail (printf "replicas: the nodes %s still serve, and the others may lack their records and votes. First run `coreline cluster decommission NODE --wait` for each. To only stop them, use `kubectl scale`" (join ", " $serving)) -}}
{{- end -}}
{{- end -}}
