image:
  # Where you have put the image that packaging/build makes.
  repository: psdb
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of nodes. Before you lower it, drain and remove the last nodes.
replicas: 3

# One further pod that is only a witness, with which two nodes or two zones survive the loss of either. A new cluster then keeps two
# copies of each shard. Before you turn it off, drain and remove its node.
witness:
  enabled: false
  # The zone in which it must run. Default: it prefers a zone and a machine without other nodes.
  zone: ""
  # Keeps the other pods out of that zone. A pod whose volume is there can then no longer be scheduled.
  exclusiveZone: true
  # Its volume keeps the writes that an absent node lacks.
  storageSize: 10Gi
  resources:
    requests:
      cpu: 100m
      memory: 512Mi
    limits:
      memory: 512Mi
  # Default: those of the other pods.
  nodeSelector: {}
  tolerations: []

# An image with sh, sleep and kubectl. With it, a Job replaces the pods during `helm upgrade` and `helm rollback`.
# Without it, the pods stay as they are until you run this chart's script replace-pods.
kubectlImage: ""

auth:
  # The first user, with the role root. It is created once, and later changes here do not change it.
  username: admin
  # Default: a random one.
  password: ""
  # A Secret of yours, with the keys `password` and `cluster-secret` (at least 32 characters). The chart then makes none.
  existingSecret: ""

tls:
  # A Secret of type kubernetes.io/tls with the certificate for clients. It must be valid for the names of all pods, and for that
  # of the Service for clients.
  # Default: each node has a certificate of the cluster's own authority.
  existingSecret: ""
  # Further host names and IP addresses for those certificates, such as that of a load balancer outside of Kubernetes.
  names: []

# Encryption at rest. Set at most one of the two.
encryption:
  # A Secret whose entry "key" has the master key, and earlier ones on further lines.
  existingSecret: ""
  # A command that prints the same. The image must have a shell, and the command's programs.
  keyCommand: ""

# The Service with one address for all ready nodes. Its clients need loadBalanced=true.
clientService:
  enabled: true
  # ClusterIP, NodePort or LoadBalancer.
  type: ClusterIP
  annotations: {}

# With a name, the cluster looks like that replica set to drivers.
replicaSet: ""
# With replicaSet, the address that a node names to clients, if that is not its pod's: HOST:PORT.
# $(POD_NAME) and $(POD_INDEX) stand for the pod, as in "$(POD_NAME).db.example.com:27017". The index needs Kubernetes 1.28.
advertiseClient: ""

# Whether each pod takes the zone and the region of its machine, and prefers a zone with few other pods. Kubernetes must copy these
# labels to pods, which it does from 1.35 on.
zonesFromMachines: false
# Otherwise, the zones of the pods in their order, repeated as often as needed: [a, b, c]. Each pod's volume must keep it there.
zones: []
# How the scheduler spreads the pods over those zones: preferred, required or none. With required, a pod waits for a machine in a
# zone with the fewest pods. `helm upgrade --reuse-values` from a chart without this value outdates no pod, and spreads none over `zones`.
zoneSpread: preferred

# The identity of the pods, for example for the key service of encryption.keyCommand.
serviceAccount:
  # Whether the chart makes the account, with these annotations.
  create: false
  annotations: {}
  # Default: the name of the StatefulSet with create, and otherwise the default account of the namespace.
  name: ""
  # Whether the pods get the account's token. PSDB itself does not use it.
  automount: false

# Further volumes of each pod, and where the node sees them, as in a pod's `volumes` and `volumeMounts`.
extraVolumes: []
extraVolumeMounts: []

# Further variables of `psdb start`, such as PSDB_CACHE_BYTES: 1GiB.
env: {}

storage:
  # A node refuses writes when less than 1 GiB is free. For a later change, see "Grow the volumes" in docs/operate/KUBERNETES.md.
  size: 10Gi
  # Default: that of the Kubernetes cluster.
  className: ""

# A node takes a quarter of the limit for its cache.
resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 2Gi

# "::" if pods have IPv6 addresses.
listen: 0.0.0.0
clusterDomain: cluster.local

# Whether only the fsGroup below may read the files of the cluster secret and the TLS key. `helm upgrade --reuse-values` from a chart
# without this value leaves it off, so that a new chart alone outdates no pod.
privateSecrets: true

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise every start of a pod opens the data directory to the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# Default: pods prefer different machines.
affinity: {}
topologySpreadConstraints: []
priorityClassName: ""
