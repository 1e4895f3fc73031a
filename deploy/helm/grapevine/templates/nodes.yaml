{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- if $layout.nodes }}
{{- $storage := include "grapevine.volumeSize" . }}
{{- $resources := merge (deepCopy .Values.resources) (dict "requests" (pick (.Values.resources.limits | default dict) "memory")) }}
{{- $tier := .Values.tiering | default dict }}
{{- if and $tier.size (not $tier.storageClass) }}{{/* so that the scheduler finds a machine with room */}}
{{- $_ := merge $resources (dict "requests" (dict "ephemeral-storage" $tier.size)) }}
{{- end }}
{{- $annotations := empty .Values.allowEviction | ternary dict (dict "grapevine/allow-eviction" "true") }}
{{- with include "grapevine.claimsMayDiffer" . }}{{ $_ := set $annotations "grapevine/claims-may-differ" . }}{{ end }}
# The nodes: they hold the data, form the shards and elect a new primary when one is lost.
{{ include "grapevine.members" (dict "root" . "component" "node" "replicas" $layout.nodes "graceSeconds" $layout.graceSeconds "resources" $resources "storage" $storage "minReadySeconds" .Values.minReadySeconds "annotations" $annotations) }}
{{- end }}
