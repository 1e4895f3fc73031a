# Turns on every optional part of the chart. Each word that starts with "given-" must reach the output.
architecture: replication
image: {registry: given-registry, repository: given-repository, tag: given-tag, pullPolicy: Always}
imagePullSecrets: [given-pull-name, {name: given-pull-object}]
global: {imagePullSecrets: [given-pull-global]}
clusterDomain: given-domain
commonLabels: {team: given-label}
commonAnnotations: {owner: given-annotation}
config:
  appendonly: yes
  repl-backlog-size: 100000000
  notify-keyspace-events: ""
  timeout: 0
  user: [one on nopass, two off]
maxmemory: 500mb
backups: {target: "s3://given-bucket/a b", retentionDays: 3, window: 23:30-01:00}
s3: {endpoint: "http://127.0.0.1:9000", region: given-region, existingSecret: given-s3}
router: {replicaCount: 3, storageClass: given-router-class}
persistence: {enabled: true, size: 5Gi, storageClass: given-class, labels: {a: given-claim-label}, annotations: {a: given-claim-note}}
tiering: {size: 20Gi, storageClass: given-tier-class}
auth: {enabled: true, existingSecret: given-auth, existingSecretPasswordKey: given-key}
tls: {enabled: true, certManager: {issuerRef: {kind: ClusterIssuer, name: given-issuer}}, extraDnsNames: [given-host]}
encryption: {existingSecret: given-encryption}
service: {type: LoadBalancer, port: 6000, annotations: {a: given-service-note}, loadBalancerSourceRanges: [192.0.2.0/24], sessionAffinity: ClientIP}
networkPolicy: {allowNamespace: false, extraClients: [{podSelector: {matchLabels: {app: given-client}}}]}
serviceAccount: {annotations: {a: given-account-note}}
zones: {readFromNodes: true, whenUnsatisfiable: DoNotSchedule}
metrics:
  serviceMonitor: {enabled: true, labels: {release: given-monitor}}
  prometheusRule: {enabled: true, labels: {release: given-rule}, disabledAlerts: [GrapevineMemoryFull]}
  dashboard: {enabled: true, labels: {a: given-dashboard}}
podLabels: {a: given-pod-label}
podAnnotations: {a: given-pod-note}
priorityClassName: given-priority
nodeSelector: {pool: given-pool}
tolerations: [{key: given-taint, operator: Exists}]
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: given-affinity, operator: Exists}]}]
extraEnv: [{name: A, value: given-env}]
extraVolumes: [{name: more, configMap: {name: given-volume}}]
extraVolumeMounts: [{name: more, mountPath: /more, subPath: given-mount}]
