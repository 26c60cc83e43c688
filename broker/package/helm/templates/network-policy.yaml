{{- /* `helm upgrade --reuse-values` does not bring the defaults of a newer chart. */ -}}
{{- $policy := .Values.networkPolicy | default dict -}}
{{- if ne (toString $policy.enabled) "false" -}}
{{- $given := (include "coreline.sorted" . | fromJson).given -}}
{{- $ports := $policy.ports | default list -}}
{{- $listeners := $given.KAFKA_LISTENERS | default "?" | replace "?" ":9092" -}}
{{- range splitList "," (list $listeners $given.KAFKA_CONSOLE_LISTEN $given.KAFKA_HTTP_LISTEN | compact | join ",") -}}
{{- $ports = append $ports (regexFind ":[0-9]+$" (trim .) | trimPrefix ":") -}}
{{- end -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "coreline.name" . }}
  labels: {{- include "coreline.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "coreline.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Whoever reaches the port between nodes can read and change everything.
    - from:
        - podSelector:
            matchLabels: {{- include "coreline.selector" . | nindent 14 }}
      ports:
        - { port: 9093 }
    - from: {{ prepend ($policy.clients | default list) (dict "podSelector" dict) | toJson }}
      ports:
        {{- /* A rule without ports would open them all. */}}
        {{- range without (toStrings $ports | uniq) "" "0" "9093" | default (list 9092) }}
        - { port: {{ int . }} }
        {{- end }}
    - from: {{ prepend ($policy.metrics | default list) (dict "podSelector" dict) | toJson }}
      ports:
        - { port: 9644 }
{{- end }}
