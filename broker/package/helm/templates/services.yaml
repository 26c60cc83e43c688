# An address for each pod. Nodes are not ready before they have found each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "coreline.name" . }}-nodes
  labels: {{- include "coreline.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "coreline.selector" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: cluster, port: 9093 }
    - { name: admin, port: 9644 }
---
# The clients' bootstrap address.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "coreline.name" . }}
  labels: {{- include "coreline.labels" . | nindent 4 }}
spec:
  selector: {{- include "coreline.selector" . | nindent 4 }}
  ports:
    {{- $listeners := get (include "coreline.sorted" . | fromJson).given "KAFKA_LISTENERS" | nospace }}
    {{- range without (regexFindAll `:[0-9]+(,|$)` $listeners -1 | join "" | replace ":" "" | splitList "," | uniq) "" "0" "9093" | default (list "9092") }}
    - { name: kafka{{ if ne . "9092" }}-{{ . }}{{ end }}, port: {{ . }} }
    {{- end }}
