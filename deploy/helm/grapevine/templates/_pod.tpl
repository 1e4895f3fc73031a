{{/* Parts that all kinds of pods share. */}}

{{- define "grapevine.podSettings" -}}
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with concat .Values.global.imagePullSecrets .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "string" . }}{{ quote . }}{{ else }}{{ quote .name }}{{ end }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick .Values "priorityClassName" "nodeSelector" "tolerations" }}
{{- if $value }}
{{ toYaml (dict $field $value) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "grapevine.containerSettings" -}}
image: {{ include "grapevine.image" . }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
{{- end }}

{{/* The variables that name the S3-compatible store, as a list. */}}
{{- define "grapevine.s3Env" -}}
{{- range $name, $value := dict "AWS_ENDPOINT_URL_S3" .Values.s3.endpoint "AWS_REGION" .Values.s3.region }}
{{- if $value }}
- {name: {{ $name }}, value: {{ quote $value }}}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list $ COMPONENT). The chart's version is left out, so that it alone restarts no pod. */}}
{{- define "grapevine.podLabels" -}}
{{ include "grapevine.selector" . }}
{{- with merge (dict) (first .).Values.podLabels (first .).Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/*
Takes (list $ COMPONENT). The user's affinity, and preferences that keep all members apart, because nodes and routers both vote.
The spread constraints cannot do that as well: a pod may have only one soft constraint for each kind of place.

Preferences let a small Kubernetes cluster install too. The scheduler scales their sum to 200 points, and gives one for each
percent of a machine's free resources. So a machine in a zone without a member wins, unless it is 57 points busier.
With zones alike, a machine without a member wins.
Pods of the same kind count again, which parts the copies of a shard. The weights are close to each other, because a small one
would lose against free resources. tests/kubernetes/test_placement.py checks them.
*/}}
{{- define "grapevine.affinity" -}}
{{- $root := first . }}
{{- $members := include "grapevine.selector" (list $root "") | fromYaml }}
{{- $alike := include "grapevine.selector" . | fromYaml }}
{{- $affinity := deepCopy ($root.Values.affinity | default dict) }}
{{- $apart := $affinity.podAntiAffinity | default dict }}
{{- $terms := $apart.preferredDuringSchedulingIgnoredDuringExecution | default list }}
{{- $zone := "topology.kubernetes.io/zone" }}
{{- $machine := "kubernetes.io/hostname" }}
{{- range list (list 100 $zone $members) (list 100 $zone $alike) (list 90 $machine $members) (list 60 $machine $alike) }}
{{- $term := dict "topologyKey" (index . 1) "labelSelector" (dict "matchLabels" (last .)) }}
{{- $terms = append $terms (dict "weight" (first .) "podAffinityTerm" $term) }}
{{- end }}
{{- $_ := set $apart "preferredDuringSchedulingIgnoredDuringExecution" $terms }}
{{- set $affinity "podAntiAffinity" $apart | toYaml }}
{{- end }}

{{/* The size of a node's volume, or of the manager's. */}}
{{- define "grapevine.volumeSize" -}}
{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- if .Values.persistence.size }}{{ .Values.persistence.size }}
{{- else if eq $layout.kind "manage" }}20Gi
{{- else if $layout.onDisk }}2Gi
{{- else }}{{ include "grapevine.snapshotsSize" . }}
{{- end }}
{{- end }}

{{/*
Room for two snapshots, the old and the new one, a tenth more for the file system, and 128Mi for the rest.
With persistence.enabled=false, room for the one that the last copy of a shard writes when its pod ends.

Kubernetes cannot change an installed size, and a pod without room for two snapshots saves only a last copy. So a size stays if it
serves as well as it has so far, and so does the 128Mi of a release from before 0.13.
*/}}
{{- define "grapevine.snapshotsSize" -}}
{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- $tier := dig "size" "" (.Values.tiering | default dict) | default "0" | include "grapevine.tieringBytes" }}
{{- $factor := empty (include "grapevine.compresses" .) | ternary 1 4 }}
{{- $data := mul $factor (add (include "grapevine.maxmemoryBytes" .) $tier) }}
{{- $rest := include "grapevine.bytes" "128Mi" | int64 }}
{{- $forLastCopy := add $data $rest }}
{{- $wanted := $layout.savesNothing | ternary $forLastCopy (add (div (mul 22 $data) 10) $rest) }}
{{- $size := printf "%dGi" (divf $wanted (include "grapevine.bytes" "1Gi") | ceil | int64) }}

{{- $nodes := include "grapevine.installedNodes" . | fromJson }}
{{- range dig "spec" "volumeClaimTemplates" list $nodes }}
{{- $installed := include "grapevine.bytes" .spec.resources.requests.storage | int64 }}
{{- $needed := $wanted }}
{{- with (lookup "v1" "ConfigMap" $.Release.Namespace (include "grapevine.fullname" $)).data }}
{{- $before := include "grapevine.installedDataBytes" (list $nodes .) | int64 }}
{{- if or (le $data $before) (lt $installed (mul 2 $before)) }}{{ $needed = $forLastCopy }}{{ end }}
{{- end }}
{{- if or (eq $installed $rest) (ge $installed $needed) }}{{ $size = .spec.resources.requests.storage }}{{ end }}
{{- end }}
{{- $size }}
{{- end }}

{{/* Not empty with value-compression. The files then hold up to four times as much as the memory. */}}
{{- define "grapevine.compresses" -}}
{{- if has (get (.Values.config | default dict) "value-compression" | toString | lower) (list "yes" "true") }}true{{ end }}
{{- end }}

{{/* Takes (list $ NAME CLASS SIZE). A class of nil means persistence.storageClass. */}}
{{- define "grapevine.claim" -}}
{{- $values := (first .).Values -}}
- metadata:
    name: {{ index . 1 }}
    {{- with $values.persistence.labels }}
    labels: {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- with $values.persistence.annotations }}
    annotations: {{- toYaml . | nindent 6 }}
    {{- end }}
  spec:
    accessModes: [ReadWriteOnce]
    resources: {requests: {storage: {{ last . }}}}
    {{- with kindIs "string" (index . 2) | ternary (index . 2) $values.persistence.storageClass | default $values.global.defaultStorageClass }}
    storageClassName: {{ quote . }}
    {{- end }}
{{- end }}

{{/* One directory with all keys. A member turns on each feature whose file exists. */}}
{{- define "grapevine.keysVolume" -}}
{{- $name := include "grapevine.fullname" . }}
{{- $gossip := .Values.gossip.existingSecret | default (print $name "-gossip") -}}
- name: keys
  {{- if or .Values.auth.enabled .Values.tls.enabled .Values.encryption.existingSecret }}
  projected:
    defaultMode: 0440
    sources:
      - secret:
          name: {{ $gossip }}
      {{- if .Values.auth.enabled }}
      - secret:
          name: {{ .Values.auth.existingSecret | default (print $name "-auth") }}
          items: [{key: {{ quote .Values.auth.existingSecretPasswordKey }}, path: password}]
      {{- end }}
      {{- if .Values.tls.enabled }}
      - secret:
          name: {{ .Values.tls.existingSecret | default (print $name "-tls") }}
          items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}, {key: ca.crt, path: ca.crt}]
      {{- end }}
      {{- with .Values.encryption.existingSecret }}
      - secret:
          name: {{ . }}
          items: [{key: encryption.keys, path: encryption.keys}]
      {{- end }}
  {{- else }}
  secret:
    secretName: {{ $gossip }}
    defaultMode: 0440
    {{- if not (include "grapevine.keysForJob" . | fromYaml).gossip }}
    optional: true # if it is missing, the pod logs how to create it
    {{- end }}
  {{- end }}
{{- end }}

{{/*
When Helm deletes the pod of a hook. No uninstallation would, so a failed one goes too, once Helm has printed its log.
Helm before 3.18 prints none.
*/}}
{{- define "grapevine.hookDeletion" -}}
before-hook-creation,hook-succeeded{{ if semverCompare ">=3.18.0-0" .Capabilities.HelmVersion.Version }},hook-failed{{ end }}
{{- end }}
