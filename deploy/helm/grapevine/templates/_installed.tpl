{{/* What the chart finds in the Kubernetes cluster. */}}

{{/* Not empty unless Argo CD or `helm template` renders the chart. Only they get not even an empty list. */}}
{{- define "grapevine.seesCluster" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/*
The nodes' StatefulSet as JSON; {} for none. For larger volumes, the user deletes it and leaves its pods running.
They then stand for it, so that the next upgrade gets the same checks as any other.
*/}}
{{- define "grapevine.installedNodes" -}}
{{- $name := include "grapevine.fullname" . }}
{{- $found := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and (not $found) .Release.IsUpgrade (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
{{- $pods := list }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if regexMatch (printf "^%s-[0-9]+$" $name) .metadata.name }}{{ $pods = append $pods . }}{{ end }}
{{- end }}
{{- with $pods }}
{{- $pod := (first .).spec }}
{{- range $pod.containers }}{{/* without injected sidecars */}}
{{- if eq .name "node" }}{{ $_ := set $pod "containers" (list .) }}{{ end }}
{{- end }}
{{- $metadata := dict "annotations" (dict "grapevine/claims-may-differ" "true") }}
{{- $found = dict "metadata" $metadata "spec" (dict "replicas" (len .) "template" (dict "spec" $pod)) "status" (dict "readyReplicas" (len .)) }}
{{- end }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{/* Not empty if the nodes' StatefulSet has been replaced, so that its claims may be smaller than it says. */}}
{{- define "grapevine.claimsMayDiffer" -}}
{{- include "grapevine.installedNodes" . | fromJson | dig "metadata" "annotations" "grapevine/claims-may-differ" "" }}
{{- end }}

{{/*
Takes the arguments of grapevine.claim. As YAML, the annotation that lets the next upgrade see whether the values change the claim.
The installed claim cannot tell, because a post-renderer or a webhook may have added to it.
*/}}
{{- define "grapevine.claimRecord" -}}
{{- if include "grapevine.seesCluster" (first .) }}
{{- with include "grapevine.claim" . | fromYamlArray | first }}
{{- $facts := list (include "grapevine.bytes" .spec.resources.requests.storage) .spec.storageClassName .metadata.labels .metadata.annotations }}
grapevine/claim: {{ toJson $facts | sha256sum | trunc 8 | quote }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list STATEFULSET SETTINGS), the latter from the ConfigMap. The running nodes' maxmemory in bytes. */}}
{{- define "grapevine.installedMaxmemoryBytes" -}}
{{- $limit := first (first .).spec.template.spec.containers | dig "resources" "limits" "memory" "0" | include "grapevine.bytes" }}
{{- (last .).MAXMEMORY | default (div (mul $limit (last .).MEMORY_PERCENT) 100) | toString | include "grapevine.redisBytes" }}
{{- end }}

{{/* Takes the same. The size of the running nodes' largest snapshot in bytes. */}}
{{- define "grapevine.installedDataBytes" -}}
{{- $arguments := (first (first .).spec.template.spec.containers).args | join " " }}
{{- $tier := regexFind "tiering-max-bytes=[0-9]+" $arguments | trimPrefix "tiering-max-bytes=" | default "0" }}
{{- $compresses := regexMatch "(?mi)^value-compression +yes" (get (last .) "grapevine.conf") }}
{{- mul ($compresses | ternary 4 1) (add (include "grapevine.installedMaxmemoryBytes" .) $tier) }}
{{- end }}

{{/*
The Secrets that the Job in keys.yaml makes, as YAML: gossip, auth and tls. Where Helm sees the cluster, the templates make
and keep them, which needs neither a pod nor a permission. They also do so without rbac.create.
*/}}
{{- define "grapevine.keysForJob" -}}
{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- $name := include "grapevine.fullname" . }}
{{- if and $layout.hasRole (not (include "grapevine.seesCluster" .)) }}
{{- if not .Values.gossip.existingSecret }}
gossip: {{ $name }}-gossip
{{- end }}
{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) (not .Values.auth.password) }}
auth: {{ $name }}-auth
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) (not .Values.tls.certManager.issuerRef) }}
tls: {{ $name }}-tls
{{- end }}
{{- end }}
{{- end }}
