{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- /* Refuses the combinations of values that the schema cannot explain well. Renders nothing. */}}
{{- $v := .Values }}
{{- $kind := $v.architecture }}
{{- $name := include "grapevine.fullname" . }}
{{- $tier := $v.tiering | default dict }}
{{- $limit := include "grapevine.limitBytes" . | int64 }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) }}
{{- fail (printf "the name %s must start with a letter and have at most 45 lowercase letters, digits and hyphens: set fullnameOverride" $name) }}
{{- end }}

{{- $unsupported := dict }}
{{- if has $kind (list "replication" "standalone" "manage") }}
{{- $_ := set $unsupported "shards" (gt (int $v.shards) 1) }}
{{- end }}
{{- if ne $layout.kind "proxy" }}
{{- $_ := set $unsupported "dropIn" $v.dropIn }}
{{- end }}
{{- if not $layout.hasRouters }}
{{- $_ := set $unsupported "replicasPerShard" $v.replicasPerShard }}
{{- end }}
{{- if has $kind (list "memcached" "manage") }}
{{- $_ := merge $unsupported (dict "auth.enabled" $v.auth.enabled "tls.enabled" $v.tls.enabled "persistence.enabled" $v.persistence.enabled
      "encryption.existingSecret" $v.encryption.existingSecret "zones.readFromNodes" $v.zones.readFromNodes "backups.target" $v.backups.target) }}
{{- end }}
{{- if eq $kind "manage" }}
{{- $_ := merge $unsupported (dict "config" $v.config "maxmemory" $v.maxmemory "tiering.size" $tier.size "metrics.serviceMonitor.enabled" $v.metrics.serviceMonitor.enabled
      "service.type" (ne $v.service.type "ClusterIP") "service.port" $v.service.port
      "networkPolicy" (or $v.networkPolicy.extraClients $v.networkPolicy.httpClients (not $v.networkPolicy.allowNamespace))) }}
{{- else }}
{{- $_ := merge $unsupported (dict "manage.existingSecret" $v.manage.existingSecret "manage.extraArgs" $v.manage.extraArgs) }}
{{- end }}
{{- range $value, $given := $unsupported }}
{{- if $given }}{{ fail (printf "architecture=%s does not support %s" $kind $value) }}{{ end }}
{{- end }}

{{- $durability := get $v.config "write-durability" | default "async" | toString | lower }}
{{- range $message, $applies := dict
  "auth.password and auth.existingSecret need auth.enabled=true"
    (and (not $v.auth.enabled) (or $v.auth.password $v.auth.existingSecret))
  "set either auth.password or auth.existingSecret"
    (and $v.auth.password $v.auth.existingSecret)
  "the other tls values need tls.enabled=true"
    (and (not $v.tls.enabled) (or $v.tls.existingSecret $v.tls.certManager.issuerRef $v.tls.extraDnsNames))
  "tls.existingSecret excludes tls.certManager and tls.extraDnsNames"
    (and $v.tls.existingSecret (or $v.tls.certManager.issuerRef $v.tls.extraDnsNames))
  "metrics.prometheusRule needs metrics.serviceMonitor.enabled=true, which labels the metrics"
    (and $v.metrics.prometheusRule.enabled (not $v.metrics.serviceMonitor.enabled))
  "rbac.create and zones.readFromNodes need serviceAccount.create=true or serviceAccount.name"
    (and (or $v.rbac.create $v.zones.readFromNodes) (not $v.serviceAccount.create) (not $v.serviceAccount.name))
  "scaleByPodCount needs rbac.create=true, and the architecture cluster or proxy"
    (and $v.scaleByPodCount (not (and $layout.hasRole (eq $layout.clusterMode "enabled"))))
  "service.loadBalancerSourceRanges needs service.type=LoadBalancer"
    (and $layout.nodes $v.service.loadBalancerSourceRanges (ne $v.service.type "LoadBalancer"))
  "set resources.limits.memory or maxmemory"
    (and (not $limit) (not $v.maxmemory))
  "memoryPercent leaves less than 50Mi for the process: lower it, or raise resources.limits.memory"
    (and $limit (not $v.maxmemory) (lt (div (mul $limit (sub 100 $v.memoryPercent)) 100) 52428800))
  "set persistence.size to twice maxmemory: the default suits a memory limit of up to 1Gi"
    (and $layout.onDisk (not $v.persistence.size) (or (not $limit) (gt $limit 1073741824)))
  "set persistence.size to eight times maxmemory: with value-compression, the files hold up to four times as much"
    (and $layout.onDisk (not $v.persistence.size) (include "grapevine.compresses" .))
  "set persistence.size to twice the sum of maxmemory and tiering.size"
    (and $layout.onDisk (not $v.persistence.size) $tier.size)
  "tiering.storageClass needs tiering.size"
    (and $tier.storageClass (not $tier.size))
  "tiering.size must be at least 32Mi"
    (and $tier.size (lt (include "grapevine.bytes" $tier.size | int64) 33554432))
  "config.appendonly needs persistence.enabled=true"
    (and (has (get $v.config "appendonly") (list true "yes")) (not $layout.onDisk))
  "config.write-durability fsync needs config.appendonly"
    (and (eq $durability "fsync") (not (has (get $v.config "appendonly") (list true "yes"))))
  "architecture=memcached supports only config.write-durability async"
    (and (eq $kind "memcached") (ne $durability "async"))
  "backups.retentionDays and backups.window need backups.target"
    (and (not $v.backups.target) (or (ne (int $v.backups.retentionDays) 7) (ne $v.backups.window "03:00-04:00")))
  "set either backups.target or the snapshot-* parameters in config"
    (and $v.backups.target (pick $v.config "snapshot-target" "snapshot-retention-limit" "snapshot-window"))
  "architecture=manage needs manage.existingSecret: kubectl create secret generic NAME --from-file=credentials=FILE"
    (and (eq $kind "manage") (not $v.manage.existingSecret))
}}
{{- if and $applies (hasPrefix "set persistence.size" $message) }}{{ fail (print $message ". " (include "grapevine.wayToLargerVolumes" (list $ $name))) }}{{ end }}
{{- if $applies }}{{ fail $message }}{{ end }}
{{- end }}

{{- /* The pods' arguments would override these parameters, or the Services and probes depend on them. */}}
{{- range $instead, $parameters := dict
  "maxmemory or memoryPercent" (list "maxmemory")
  "persistence" (list "save" "dir")
  "tiering" (list "tiering-dir" "tiering-max-bytes")
  "auth" (list "requirepass" "masterauth")
  "tls" (list "tls-port" "tls-cert-file" "tls-key-file" "tls-ca-cert-file" "tls-auth-clients" "tls-replication" "tls-cluster")
  "service" (list "port" "cluster-announce-ip")
  "metrics" (list "http-port")
  "zones" (list "zone" "machine")
  "architecture" (list "cluster-enabled" "replication-group" "router-mode" "router-proxy-port" "router-primary-port" "router-reader-port" "sentinel-port" "memcached-port")
}}
{{- range $parameters }}
{{- if hasKey $v.config . }}{{ fail (printf "the chart sets config.%s itself: see %s in values.yaml" . $instead) }}{{ end }}
{{- end }}
{{- end }}

{{- $parameters := include "grapevine.parameters" . | fromJson }}
{{- if $layout.onDisk }}
{{- $_ := set $parameters "save" (list ($layout.save | default `""`)) }}
{{- end }}
{{- with include "grapevine.parameterProblems" (list (.Files.Get "parameters.json" | fromJson) $parameters) }}
{{- fail (print "a node would refuse these parameters:" .) }}
{{- end }}

{{- with include "grapevine.installedNodes" . | fromJson }}
{{- $informed := and $layout.hasRole .spec.template.spec.automountServiceAccountToken }}
{{- if and (lt (int $layout.nodes) (int .spec.replicas)) (not $informed) (not $layout.memcached) }}
{{- fail "removing nodes would lose their data: first upgrade with rbac.create=true alone, or shrink by hand (docs/operate/kubernetes.md, Scaling)" }}
{{- end }}
{{- end }}
