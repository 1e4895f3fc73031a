{{- /* Refuses what Kubernetes would refuse half way through an upgrade, forgotten values, and more memory on volumes without room for it. Renders nothing. */}}
{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- $name := include "grapevine.fullname" . }}
{{- $space := .Release.Namespace }}
{{- $size := include "grapevine.volumeSize" . }}
{{- $nodes := include "grapevine.installedNodes" . | fromJson }}
{{- $wasOnDisk := and $nodes ((first $nodes.spec.template.spec.containers).args | join " " | regexMatch "--set=save=|SAVE_OPTION") }}

{{- /* First of all, because forgotten values also change the volumes, and nobody should delete a StatefulSet for that. */}}
{{- if $nodes }}
{{- $wanted := include "grapevine.fixed" . }}
{{- $installed := lookup "v1" "ConfigMap" $space $name | dig "metadata" "annotations" "grapevine/fixed" $wanted }}
{{- if ne $installed $wanted }}
{{- fail (printf "a running release cannot change from (%s) to (%s): repeat its values, or install a second release and migrate the data" $installed $wanted) }}
{{- end }}

{{- /* Nobody would notice that the backups or snapshots have stopped, until one is needed. */}}
{{- $installedConf := lookup "v1" "ConfigMap" $space $name | dig "data" "grapevine.conf" "" }}
{{- $hasBackups := regexMatch "(?m)^snapshot-target +.?s3://" $installedConf }}
{{- $isDecided := or (kindIs "string" .Values.backups.target) (hasKey .Values.config "snapshot-target") }}
{{- if and $hasBackups (not $isDecided) }}
{{- fail "this upgrade would stop the backups: repeat the release's values (helm get values), or turn them off with --set backups.target=" }}
{{- end }}
{{- if and $wasOnDisk (not $layout.onDisk) (not (kindIs "bool" .Values.persistence.enabled)) }}
{{- fail "this upgrade would stop the persistence: repeat the release's values (helm get values), or turn it off with --set persistence.enabled=false" }}
{{- end }}
{{- end }}

{{- $claims := dict }}
{{- if eq $layout.kind "manage" }}{{ $_ := set $claims (print $name "-manage") (list . "data" nil $size) }}
{{- else if not $layout.memcached }}{{ $_ := set $claims $name (list . "state" nil $size) }}
{{- end }}
{{- if $layout.hasRouters }}{{ $_ := set $claims (print $name "-router") (list . "state" .Values.router.storageClass "128Mi") }}{{ end }}

{{- range $set, $claim := $claims }}
{{- $installed := lookup "apps/v1" "StatefulSet" $space $set }}
{{- range dig "spec" "volumeClaimTemplates" list $installed }}
{{- $installedSize := .spec.resources.requests.storage }}
{{- $differs := ne (include "grapevine.bytes" $installedSize) (include "grapevine.bytes" (last $claim)) }}
{{- with dig "metadata" "annotations" "grapevine/claim" "" $installed }}{{/* since 0.11 */}}
{{- $differs = ne . (get (include "grapevine.claimRecord" $claim | fromYaml) "grapevine/claim") }}
{{- end }}
{{- if $differs }}
{{- $what := printf "size (installed: %s, wanted: %s), storage class, labels or annotations" $installedSize (last $claim) }}
{{- fail (printf "nothing was changed: Kubernetes cannot change the %s of the volumes of StatefulSet %s. %s" $what $set (include "grapevine.wayToLargerVolumes" (list $ $set))) }}
{{- end }}
{{- end }}
{{- end }}

{{- $settings := (lookup "v1" "ConfigMap" $space $name).data }}
{{- if and $layout.onDisk $nodes $settings }}
{{- $maxmemory := include "grapevine.maxmemoryBytes" . | int64 }}
{{- $grows := or (not $wasOnDisk) (gt $maxmemory (include "grapevine.installedMaxmemoryBytes" (list $nodes $settings) | int64)) }}
{{- /* Twice maxmemory, or less if the user says so, but room for one snapshot. */}}
{{- $bytes := include "grapevine.bytes" $size | int64 }}
{{- $needed := max $maxmemory (min (mul 2 $maxmemory) $bytes) }}
{{- /* An upgrade that cannot be at fault needs no permission to read the claims. */}}
{{- if and $grows (or (lt $bytes $needed) (include "grapevine.claimsMayDiffer" .)) }}
{{- range until (int $layout.nodes) }}
{{- with lookup "v1" "PersistentVolumeClaim" $space (printf "state-%s-%d" $name .) }}
{{- $asked := .spec.resources.requests.storage }}
{{- if lt (max (include "grapevine.bytes" $asked) (dig "status" "capacity" "storage" "0" . | include "grapevine.bytes")) $needed }}
{{- $way := include "grapevine.wayToLargerVolumes" (list $ $name) }}
{{- fail (printf "nothing was changed: the claim %s has %s, too little for the new memory. Set persistence.size to twice maxmemory. %s" .metadata.name $asked $way) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Takes (list $ STATEFULSET). */}}
{{- define "grapevine.wayToLargerVolumes" -}}
For a running release, first expand its claims with `kubectl patch pvc`, then run `kubectl -n {{ (first .).Release.Namespace }} delete statefulset {{ last . }} --cascade=orphan`,
and then upgrade (docs/operate/kubernetes.md, More memory and larger volumes)
{{- end }}
