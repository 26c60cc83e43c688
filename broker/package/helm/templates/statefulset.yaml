{{- $sorted := include "coreline.sorted" . | fromJson -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "coreline.name" . }}
  labels: {{- include "coreline.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "coreline.name" . }}-nodes
  # No node is ready before a majority runs.
  podManagementPolicy: Parallel
  # Time for a pod to take back its drain, before an update drains the next.
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "coreline.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "coreline.labels" . | nindent 8 }}
      annotations:
        checksum/settings: {{ toJson $sorted.file | sha256sum | trunc 32 | quote }}
        {{- with $sorted.secret }}
        # So short that it cannot confirm a guessed password.
        checksum/secret: {{ toJson . | sha256sum | trunc 4 | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 60 }}
      automountServiceAccountToken: false
      # A service named kafka would set KAFKA_PORT.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        {{- with .Values.user }}
        runAsUser: {{ int . }}
        runAsGroup: {{ int . }}
        fsGroup: {{ int . }}
        {{- end }}
        # Some files are for their owner alone. With OnRootMismatch, another user id could not open them.
        fsGroupChangePolicy: Always
        seccompProfile:
          {{- with .Values.seccompProfile }}
          type: Localhost
          localhostProfile: {{ quote . }}
          {{- else }}
          type: RuntimeDefault
          {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "coreline.selector" $ | nindent 20 }}
        {{- end }}
      {{- if .Values.zoneAsRack }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{- include "coreline.selector" . | nindent 14 }}
      {{- end }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      containers:
        - name: coreline
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [sh, /etc/coreline/start.sh]
          lifecycle:
            preStop:
              exec: { command: [sh, /etc/coreline/drain.sh] }
          {{- if $sorted.secret }}
          envFrom:
            - secretRef: { name: {{ include "coreline.name" . }} }
          {{- end }}
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            {{- if .Values.zoneAsRack }}
            - { name: POD_ZONE, valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } } }
            {{- end }}
            - { name: NODES_DOMAIN, value: {{ include "coreline.nodesDomain" . | quote }} }
            - { name: DATA_DIR, value: /var/lib/coreline/data }
            - { name: DRAINED_MARK, value: /var/lib/coreline/drained-for-a-stop }
            - { name: DRAIN_SECONDS, value: {{ int .Values.drainSeconds | quote }} }
            {{- with $sorted.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: cluster, containerPort: 9093 }
            - { name: admin, containerPort: 9644 }
          startupProbe:
            httpGet: { path: /health, port: 9644 }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /health, port: 9644 }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /ready, port: 9644 }
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/coreline }
            - { name: settings, mountPath: /etc/coreline, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- with .Values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - { name: settings, configMap: { name: {{ include "coreline.name" . }} } }
        - { name: tmp, emptyDir: {} }
        {{- with .Values.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
