# The guide is docs/operate/kubernetes.md. The chart refuses unknown values and values that contradict each other.

# cluster      shards with replicas: port 6379 for cluster clients, 6378 for non-cluster clients
# proxy        the same cluster behind proxying routers, for any Redis client
# replication  one primary with replicas, and primary, reader and Sentinel endpoints
# standalone   one node
# memcached    independent nodes for memcached clients
# manage       the ElastiCache API, which creates clusters in this namespace
architecture: cluster
# Replaces one Redis (docs/reference/drop-in.md): `proxy` with one shard, which looks like a stand-alone server.
# Every database is unsharded (whole), and snapshots and eviction have Redis's defaults. Only for a new release.
dropIn: false
shards: null # cluster and proxy: 3, or 1 with dropIn. For memcached, the number of nodes: 3
replicasPerShard: null # cluster and proxy: 1. replication: 2
scaleByPodCount: null # lets `kubectl scale` or an autoscaler change the number of shards. Default: as installed; false for a new release
allowEviction: false # lets an upgrade take away shards or memory although the data then does not fit

image:
  registry: ""
  repository: grapevine
  tag: "" # default: the chart's appVersion
  digest: "" # sha256:..., instead of the tag
  pullPolicy: ""
imagePullSecrets: [] # names of Secrets
global:
  imageRegistry: "" # overrides image.registry
  imagePullSecrets: []
  defaultStorageClass: ""

nameOverride: ""
fullnameOverride: "" # the prefix of all object names; default: RELEASE-grapevine
clusterDomain: cluster.local
commonLabels: {} # for all objects and pods; volume claims have persistence.labels
commonAnnotations: {} # for all objects

# Parameters of nodes and routers (docs/reference/parameters.md), such as `maxmemory-policy: allkeys-lfu`.
# A list gives one line per item. Running pods take most changes; the others restart them one at a time.
# The chart refuses unknown parameters and invalid values. Quote a value as in redis.conf if it has a quote or " #".
config: {}

# Quotas, TTLs and protection from eviction for groups of keys (docs/use/namespaces.md). For example:
#   sessions: {prefixes: ["session:"], evict: false, maxmemory: 10%}
#   reports: {db: 0, prefixes: ["report:"], maxmemory: 200mb, defaultTtlSeconds: 3600, maxTtlSeconds: 86400}
namespaces: {}

resources: # of each node. Avoid a CPU limit: a throttled node loses its lease
  requests: {cpu: 500m} # the memory request defaults to the limit
  limits: {memory: 1Gi}
memoryPercent: 75 # share of the memory limit for keys and values
maxmemory: "" # a fixed amount instead, such as 700mb
minReadySeconds: null # pause in a rollout after a node is ready: 5
terminationGracePeriodSeconds: null # of nodes: 3600 with rbac.create, else 600. The last copy of a shard waits about this long for a replica

router:
  replicaCount: 2
  storageClass: null # default: persistence.storageClass; "" for the default class
  preStopSeconds: 5 # a stopping router keeps serving this long, while Kubernetes removes it from the Services
  resources:
    requests: {cpu: 100m, memory: 96Mi}
    limits: {memory: 192Mi}

# Each member always has a volume for its identity and votes.
# A later change of size, storageClass, labels or annotations takes extra steps: "More memory and larger volumes" in the guide.
persistence:
  # null   nodes save by Redis's rules, if their volumes can hold two snapshots. With dropIn, it means true
  # true   they save by `save`, and refuse writes if that fails
  # false  only the last copy of a shard saves, when its pod ends
  enabled: null
  save: null # when enabled, the snapshot rule as seconds and changes: 60 1, or Redis's with dropIn
  size: "" # of each node: space for two snapshots, or for one with false. With true: 2Gi, and it needs twice maxmemory. Of the manager: 20Gi
  storageClass: ""
  labels: {}
  annotations: {}

tiering: # values that do not fit into a node's memory go to a local SSD (docs/operate/tiering.md)
  size: "" # of each node's volume, such as 100Gi, turns it on
  storageClass: "" # for a claim that lives as long as its pod; default: an emptyDir on the machine's own disk

backups: # one a day, streamed to an S3-compatible store (docs/operate/backup.md). They need no persistence
  target: null # s3://BUCKET/PREFIX turns them on, and "" turns them off again
  retentionDays: 7 # 1 to 35
  window: 03:00-04:00 # UTC

s3: # the store: for backups, for `grapevine restore` in a pod, and for the manager's exports and imports
  endpoint: "" # such as https://s3.example.com; default: Amazon S3
  region: ""
  existingSecret: "" # with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; default: the role of the service account

gossip:
  existingSecret: "" # with the key gossip.keys, and member-password for a login of the members' own; default: generated at installation

auth:
  enabled: false
  password: "" # default: generated at installation
  existingSecret: ""
  existingSecretPasswordKey: password

tls: # for clients and between pods. Without existingSecret or certManager, the chart creates a CA and a certificate
  enabled: false
  existingSecret: "" # with tls.crt, tls.key and ca.crt
  certManager:
    issuerRef: {} # such as {kind: ClusterIssuer, name: internal}; the issuer must supply ca.crt
  extraDnsNames: [] # in addition to the names of the Services and pods

encryption:
  existingSecret: "" # with the key encryption.keys; encrypts the files on the volumes

service: # the Services for clients. Clients outside Kubernetes also need networkPolicy.extraClients
  type: ClusterIP
  port: null # 6379, or 11211 for memcached
  annotations: {}
  loadBalancerSourceRanges: []
  sessionAffinity: None # ClientIP keeps each client pod at one router (docs/reference/kubernetes.md#services)

networkPolicy:
  enabled: true
  allowNamespace: true # all pods of this namespace may connect as clients
  extraClients: [] # more peers: podSelector, namespaceSelector or ipBlock
  httpClients: [] # the peers that may reach port 9121, with metrics and health; default: all pods of all namespaces

podDisruptionBudget:
  enabled: true # drains evict one pod at a time, whether node or router

rbac:
  create: true # lets pods read their StatefulSet and ConfigMap, which scaling in needs, record events, and delete a router's pod on a lost machine. With Argo CD, it lets a Job make the keys
serviceAccount:
  create: true
  name: ""
  annotations: {}

zones:
  readFromNodes: false # for Kubernetes before 1.35, where pods have no zone label; creates a ClusterRole
  whenUnsatisfiable: ScheduleAnyway # DoNotSchedule enforces an even spread over the zones

metrics: # pods always serve /metrics on port 9121
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  prometheusRule: # the alerts of docs/operate/monitoring.md, for this release; needs the ServiceMonitor
    enabled: false
    disabledAlerts: []
    labels: {}
  dashboard: # a ConfigMap for Grafana's sidecar
    enabled: false
    labels: {grafana_dashboard: "1"}

manage:
  existingSecret: "" # required, with the key credentials in the format of ~/.aws/credentials
  extraArgs: [] # options of `grapevine manage`, such as --strict-capacity
  resources:
    requests: {cpu: 100m, memory: 192Mi}
    limits: {memory: 512Mi}

# For nodes, routers and the manager.
podLabels: {}
podAnnotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {} # nodes and routers also get preferences that keep them apart
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
podSecurityContext: # any user id works. On OpenShift, set runAsUser, runAsGroup and fsGroup to null
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
