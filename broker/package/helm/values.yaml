# Number of nodes. Pod N is node N + 1. Decommission a node before you lower this.
replicas: 3

image:
  repository: localhost/coreline
  # Empty for the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Settings of the broker, such as `num.partitions: 6`. A change restarts the pods one by one. Passwords, keys and JAAS lines go to a Secret.
# Each listener on all addresses is advertised with the pod's name. In a value of your own, $(POD_NAME) and $(NODES_DOMAIN) are replaced.
settings: {}

# Pods of the release's namespace reach every port but the one between nodes. Others reach nothing unless they are named here, as in the
# `from` of a NetworkPolicy: `- namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: shop } }`, or an `ipBlock`.
networkPolicy:
  enabled: true
  # For the listeners, the console and the port for schemas and records.
  clients: []
  # For the admin port.
  metrics: []
  # Further ports for clients: those of a sidecar, or of listeners that `env` takes from a secret.
  ports: []

# Further variables, volumes and mounts, as in a pod: for KAFKA_* variables from secrets, and for certificates.
env: []
volumes: []
volumeMounts: []

storage:
  size: 20Gi
  # Empty for the cluster's default.
  className: ""

# A node fits itself to its limits. Whole CPUs, with requests that equal the limits, let the kubelet give it its own.
resources:
  requests: { cpu: "2", memory: 2Gi }
  limits: { cpu: "2", memory: 2Gi }

# Empty for the runtime's default profile, with which nodes use epoll. For io_uring, copy seccomp.json to /var/lib/kubelet/seccomp/ on
# each host and name it here.
seccompProfile: ""

# The user and group. null lets the platform choose them, as OpenShift does.
user: 9092

# How long a pod may wait until it is safe to stop. It has another minute to stop.
drainSeconds: 60

clusterDomain: cluster.local

# Spreads the pods evenly over zones, and makes each pod's zone its broker.rack. Kubernetes tells a pod its zone since 1.35, and since 1.33
# with the feature PodTopologyLabelsAdmission.
zoneAsRack: false

# Empty: pods prefer different hosts.
affinity: {}
nodeSelector: {}
tolerations: []
podAnnotations: {}
