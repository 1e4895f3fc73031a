{{- /* Refuses what Kubernetes would refuse half way through an upgrade, and more memory on volumes without room for it. Renders nothing. */}}
{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- $name := include "grapevine.fullname" . }}
{{- $space := .Release.Namespace }}
{{- $size := include "grapevine.volumeSize" . }}

{{- $claims := dict }}
{{- if eq $layout.kind "manage" }}{{ $_ := set $claims (print $name "-manage") (list . "data" nil $size) }}
{{- else if not $layout.memcached }}{{ $_ := set $claims $name (list . "state" nil $size) }}
{{- end }}
{{- if $layout.hasRouters }}{{ $_ := set $claims (print $name "-router") (list . "state" .Values.router.storageClass "128Mi") }}{{ end }}

{{- range $set, $claim := $claims }}
{{- $wanted := include "grapevine.claim" $claim | fromYamlArray | first }}
{{- range $installed := lookup "apps/v1" "StatefulSet" $space $set | dig "spec" "volumeClaimTemplates" list }}
{{- if ne (include "grapevine.claimFacts" $installed) (include "grapevine.claimFacts" $wanted) }}
{{- $sizes := list $installed.spec.resources.requests.storage $wanted.spec.resources.requests.storage }}
{{- $what := printf "size (installed: %s, wanted: %s), storage class, labels or annotations" (first $sizes) (last $sizes) }}
{{- fail (printf "nothing was changed: Kubernetes cannot change the %s of the volumes of StatefulSet %s. %s" $what $set (include "grapevine.wayToLargerVolumes" (list $ $set))) }}
{{- end }}
{{- end }}
{{- end }}

{{- $nodes := include "grapevine.installedNodes" . | fromJson }}
{{- $settings := (lookup "v1" "ConfigMap" $space $name).data }}
{{- if and $layout.onDisk $nodes $settings }}
{{- $maxmemory := include "grapevine.maxmemoryBytes" . | int64 }}
{{- if gt $maxmemory (include "grapevine.installedMaxmemoryBytes" (list $nodes $settings) | int64) }}
{{- $needed := min (mul 2 $maxmemory) (include "grapevine.bytes" $size) }}
{{- range until (int $layout.nodes) }}
{{- with lookup "v1" "PersistentVolumeClaim" $space (printf "state-%s-%d" $name .) }}
{{- $asked := .spec.resources.requests.storage }}
{{- if lt (max (include "grapevine.bytes" $asked) (dig "status" "capacity" "storage" "0" . | include "grapevine.bytes")) $needed }}
{{- fail (printf "nothing was changed: the claim %s has %s, too little for the new memory. %s" .metadata.name $asked (include "grapevine.wayToLargerVolumes" (list $ $name))) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The fields of a claim template that the values set. */}}
{{- define "grapevine.claimFacts" -}}
{{- $bytes := include "grapevine.bytes" .spec.resources.requests.storage }}
{{- list $bytes (.spec.storageClassName | default "") (.metadata.labels | default dict) (.metadata.annotations | default dict) | toJson }}
{{- end }}

{{- /* Takes (list $ STATEFULSET). */}}
{{- define "grapevine.wayToLargerVolumes" -}}
For a running release, first expand its claims with `kubectl patch pvc`, then run `kubectl -n {{ (first .).Release.Namespace }} delete statefulset {{ last . }} --cascade=orphan`,
and then upgrade (docs/operate/kubernetes.md, More memory and larger volumes)
{{- end }}
