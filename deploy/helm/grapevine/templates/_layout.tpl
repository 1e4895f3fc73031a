{{/*
Everything that follows from the architecture, as YAML.
  routerPorts  the ports of a router besides client, bus and http
  services     the Services for clients; the first one accepts writes
*/}}
{{- define "grapevine.layout" -}}
{{- $kind := .Values.architecture }}
{{- $dropIn := .Values.dropIn | default false }}
{{- if and $dropIn (eq $kind "cluster") }}{{ $kind = "proxy" }}{{ end }}
{{- $sharded := has $kind (list "cluster" "proxy") }}
{{- $memcached := eq $kind "memcached" }}
{{- $shards := .Values.shards | default (and (or $sharded $memcached) (not $dropIn) | ternary 3 1) | int }}
{{- $replicas := .Values.replicasPerShard }}
{{- if kindIs "invalid" $replicas }}
{{- $replicas = get (dict "cluster" 1 "proxy" 1 "replication" 2) $kind | default 0 }}
{{- end }}
{{- $port := .Values.service.port | default ($memcached | ternary 11211 6379) }}
{{- $disk := .Values.persistence }}
kind: {{ $kind }}
onDisk: {{ kindIs "bool" $disk.enabled | ternary $disk.enabled $dropIn }}
savesNothing: {{ and (kindIs "bool" $disk.enabled) (not $disk.enabled) }}
save: {{ kindIs "string" $disk.save | ternary $disk.save ($dropIn | ternary "3600 1 300 100 60 10000" "60 1") | quote }}
shards: {{ $shards }}
replicas: {{ $replicas }}
nodes: {{ eq $kind "manage" | ternary 0 (mul $shards (add1 $replicas)) }}
clusterMode: {{ $sharded | ternary "enabled" "disabled" }}
memcached: {{ $memcached }}
proxyPort: {{ $sharded | ternary (eq (int $port) 6378 | ternary 6377 6378) 0 }}
hasRouters: {{ or $sharded (eq $kind "replication") }}
{{- $hasRole := and .Values.rbac.create (not (has $kind (list "memcached" "manage"))) }}
hasRole: {{ $hasRole }}
{{- /* A pod needs this time only to migrate its slots, or to wait for a replica. Without the Role, it also waits when the StatefulSet is scaled to zero. */}}
graceSeconds: {{ .Values.terminationGracePeriodSeconds | default ($hasRole | ternary 3600 600) | int }}
{{- if eq $kind "replication" }}
routerPorts:
  - {name: primary, port: 6380, parameter: router-primary-port}
  - {name: reader, port: 6381, parameter: router-reader-port}
  - {name: sentinel, port: 26379, parameter: sentinel-port}
services:
  - {name: primary, port: {{ $port }}}
  - {name: reader, port: {{ $port }}}
  - {name: sentinel, port: 26379}
{{- else if eq $kind "proxy" }}
routerPorts:
  - {name: proxy, port: 6378, parameter: router-proxy-port}
  - {name: reader, port: 6381, parameter: router-reader-port}
services:
  - {name: client, port: {{ $port }}}
  - {name: reader, port: {{ $port }}}
{{- else if eq $kind "cluster" }}
routerPorts:
  - {name: proxy, port: 6378, parameter: router-proxy-port}
services:
  - {name: client, port: {{ $port }}}
{{- else if eq $kind "manage" }}
services:
  - {name: manage, port: 4566}
{{- else }}
services:
  - {name: client, port: {{ $port }}}
{{- end }}
{{- end }}

{{/* A node's memory limit in bytes; 0 without one. */}}
{{- define "grapevine.limitBytes" -}}
{{- dig "limits" "memory" 0 .Values.resources | toJson | trimAll "\"" | include "grapevine.bytes" }}
{{- end }}

{{/* A node's maxmemory in bytes. */}}
{{- define "grapevine.maxmemoryBytes" -}}
{{- .Values.maxmemory | default (div (mul (include "grapevine.limitBytes" .) .Values.memoryPercent) 100) | toString | include "grapevine.redisBytes" }}
{{- end }}

{{/* A quantity such as 1Gi, in bytes. */}}
{{- define "grapevine.bytes" -}}
{{- $unit := regexFind "[A-Za-z]*$" . }}
{{- $units := dict "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- mulf (trimSuffix $unit .) (get $units $unit) | int64 }}
{{- end }}

{{/* A size as in redis.conf, such as 700mb, in bytes. */}}
{{- define "grapevine.redisBytes" -}}
{{- upper . | replace "B" "i" | replace "K" "k" | replace "ki" "Ki" | include "grapevine.bytes" }}
{{- end }}

{{/* tiering-max-bytes for a volume's size. A part stays free for the file system's own needs. */}}
{{- define "grapevine.tieringBytes" -}}
{{- div (mul (include "grapevine.bytes" .) 95) 100 }}
{{- end }}

{{/* A node's arguments for data tiering. */}}
{{- define "grapevine.tieringArguments" -}}
- --set=tiering-dir=/tier
- --set=tiering-max-bytes={{ include "grapevine.tieringBytes" . }}
{{- end }}

{{/* The settings that all members must agree on, so that a rolling update cannot change them. */}}
{{- define "grapevine.fixed" -}}
architecture={{ .Values.architecture | replace "proxy" "cluster" }} auth.enabled={{ .Values.auth.enabled }} tls.enabled={{ .Values.tls.enabled }}
{{- if .Values.dropIn }} dropIn=true{{ end }}
{{- if hasKey .Values.config "spread-databases" }} config.spread-databases={{ get .Values.config "spread-databases" }}{{ end }}
{{- end }}

{{/* "true" if the nodes get room to spread each database. A release from before 0.8 keeps its nodes' format. */}}
{{- define "grapevine.spreadsAny" -}}
{{- $installed := include "grapevine.installedNodes" . | fromJson }}
{{- and (not (hasKey .Values.config "spread-databases-limit")) (or (not $installed) (contains "spread-databases-limit" (toJson $installed.spec))) }}
{{- end }}

{{/* "true" if `kubectl scale` changes the shards. A release keeps its way, and before 0.9 there was no other. */}}
{{- define "grapevine.scalesByPodCount" -}}
{{- $name := include "grapevine.fullname" . }}
{{- if kindIs "bool" .Values.scaleByPodCount }}
{{- .Values.scaleByPodCount }}
{{- else }}
{{- with include "grapevine.installedNodes" . | fromJson }}
{{- $installed := lookup "v1" "ConfigMap" $.Release.Namespace $name | dig "data" "SCALE_BY_POD_COUNT" "" }}
{{- or (eq $installed "yes") (not (contains "GRAPEVINE_MACHINE" (toJson .spec))) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The parameters from config, dropIn, backups and namespaces as JSON: for each name, the values of its lines. */}}
{{- define "grapevine.parameters" -}}
{{- $given := deepCopy .Values.config }}
{{- if .Values.dropIn }}
{{- /* Not `merge`, which would replace a given 0 or false. */}}
{{- range $parameter, $value := dict "router-hide-cluster" "yes" "spread-databases" "none" "maxmemory-policy" "noeviction" }}
{{- if not (hasKey $given $parameter) }}{{ $_ := set $given $parameter $value }}{{ end }}
{{- end }}
{{- end }}
{{- with .Values.backups }}
{{- if .target }}
{{- $_ := merge $given (dict "snapshot-target" (quote .target) "snapshot-retention-limit" .retentionDays "snapshot-window" .window) }}
{{- end }}
{{- end }}
{{- $lines := dict }}
{{- range $parameter, $value := $given }}
{{- $texts := list }}
{{- range kindIs "slice" $value | ternary $value (list $value) }}
{{- /* YAML reads `yes` as a boolean, and Go would print a large number as 1e+06. */}}
{{- if kindIs "bool" . }}{{ $texts = append $texts (ternary "yes" "no" .) }}
{{- else }}{{ $texts = append $texts (and (kindIs "string" .) (not (empty .)) | ternary . (toJson .)) }}
{{- end }}
{{- end }}
{{- $_ := set $lines $parameter $texts }}
{{- end }}
{{- with include "grapevine.namespaceLines" . | fromJsonArray }}
{{- $_ := set $lines "namespace" (concat ($lines.namespace | default list) .) }}
{{- end }}
{{- toJson $lines }}
{{- end }}

{{/* The data of the ConfigMap. */}}
{{- define "grapevine.settings" -}}
{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- $name := include "grapevine.fullname" . -}}
SHARDS: {{ quote $layout.shards }}
REPLICAS: {{ quote $layout.replicas }}
{{- if and $layout.hasRole (eq $layout.clusterMode "enabled") (eq (include "grapevine.scalesByPodCount" .) "true") }}
SCALE_BY_POD_COUNT: "yes"
{{- end }}
CLUSTER_MODE: {{ $layout.clusterMode }}
MEMORY_PERCENT: {{ quote .Values.memoryPercent }}
MEMORY_LIMIT: {{ include "grapevine.limitBytes" . | quote }}{{/* a running pod with another one keeps its maxmemory */}}
TERMINATION_GRACE_SECONDS: {{ int $layout.graceSeconds | quote }}
{{- if or .Values.maxmemory $layout.memcached }}
MAXMEMORY: {{ .Values.maxmemory | default (div (mul (include "grapevine.limitBytes" .) .Values.memoryPercent) 100) | quote }}
{{- end }}
{{- if not $layout.memcached }}
{{- /* Whole arguments of the nodes. Here they can change without a change of the pods. */}}
MEMORY_OPTION: {{ empty .Values.maxmemory | ternary (print "--memory-percent=" .Values.memoryPercent) (print "--set=maxmemory=" .Values.maxmemory) | quote }}
{{- if $layout.onDisk }}
SAVE_OPTION: {{ print "--set=save=" $layout.save | quote }}
{{- end }}
{{- if .Values.allowEviction }}{{/* also for pods that may not read their StatefulSet's annotation */}}
ALLOW_EVICTION: "yes"
{{- end }}
{{- else }}
GRAPEVINE_POD: memcached
MEMCACHED_NODES: {{- range until (int $layout.nodes) }} {{ $name }}-{{ . }}.{{ $name }}:11211{{ end }}
{{- end }}
grapevine.conf: |
  # Parameters of all nodes and routers (docs/reference/parameters.md).
  bind * -::*
  # Members and clients are other pods. The NetworkPolicy decides who gets in.
  protected-mode no
  gossip-key-file /etc/grapevine/keys/gossip.keys
  {{- if $layout.savesNothing }}
  save ""
  {{- end }}
  {{- range $parameter, $lines := include "grapevine.parameters" . | fromJson }}
  {{- range $lines }}
  {{ $parameter }} {{ . }}
  {{- end }}
  {{- end }}
{{- end }}

{{/* The part of the ConfigMap's data that only a new pod takes, as JSON. Running pods follow the rest (deploy/kubernetes/live_parameters.py). */}}
{{- define "grapevine.startSettings" -}}
{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- /* Members follow a new shard count without a restart, and any shape if they may read the ConfigMap. */}}
{{- $data := omit (include "grapevine.settings" . | fromYaml) "SHARDS" "SCALE_BY_POD_COUNT" ($layout.hasRole | ternary "REPLICAS" "") }}
{{- $data = omit $data "MEMORY_PERCENT" "MEMORY_LIMIT" "MAXMEMORY" "MEMORY_OPTION" "SAVE_OPTION" "ALLOW_EVICTION" "MEMCACHED_NODES" }}
{{- $live := (.Files.Get "parameters.json" | fromJson).live }}
{{- $lines := list }}
{{- range get $data "grapevine.conf" | splitList "\n" }}
{{- if not (or (hasPrefix "#" .) (has (regexFind `^\S*` .) $live)) }}{{ $lines = append $lines . }}{{ end }}
{{- end }}
{{- set $data "grapevine.conf" $lines | toJson }}
{{- end }}
