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
{{- $found = dict "spec" (dict "replicas" (len .) "template" (pick (first .) "spec")) "status" (dict "readyReplicas" (len .)) }}
{{- end }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{/* Takes (list STATEFULSET SETTINGS), the latter from the ConfigMap. The running nodes' maxmemory in bytes. */}}
{{- define "grapevine.installedMaxmemoryBytes" -}}
{{- $limit := first (first .).spec.template.spec.containers | dig "resources" "limits" "memory" "0" | include "grapevine.bytes" }}
{{- (last .).MAXMEMORY | default (div (mul $limit (last .).MEMORY_PERCENT) 100) | toString | include "grapevine.redisBytes" }}
{{- end }}

{{/*
The Secrets that the Job in keys.yaml makes, as YAML: gossip, auth and tls. Where Helm sees the cluster, the templates make
and keep them, which needs neither a pod nor a permission. They also do so without rbac.create, and for an image that lacks the program.
*/}}
{{- define "grapevine.keysForJob" -}}
{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- $name := include "grapevine.fullname" . }}
{{- $isOldImage := include "grapevine.image" . | regexMatch `:v?0\.([0-9]|10)\.[^/]*$` }}
{{- if and $layout.hasRole (not $isOldImage) (not (include "grapevine.seesCluster" .)) }}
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
