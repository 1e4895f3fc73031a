{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- /* An upgrade keeps generated secrets: pods with different ones cannot talk to each other. */}}
{{- $name := include "grapevine.fullname" . }}
{{- $forJob := include "grapevine.keysForJob" . | fromYaml }}
{{- if and $layout.nodes (not $layout.memcached) (not .Values.gossip.existingSecret) (not $forJob.gossip) }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (print $name "-gossip") }}
apiVersion: v1
kind: Secret
{{- /* The volumes outlive an uninstallation, and hold the hash of the members' password. */}}
{{ include "grapevine.metadata" (dict "root" . "suffix" "-gossip" "annotations" (dict "helm.sh/resource-policy" "keep")) }}
data:
  gossip.keys: {{ dig "data" "gossip.keys" (randBytes 32 | sha256sum | b64enc) $installed | quote }}
  {{- /* The members' own login. An installation without one goes on with the clients' password. */}}
  {{- with dig "data" "member-password" (empty $installed | ternary (randBytes 32 | sha256sum | b64enc) "") $installed }}
  member-password: {{ quote . }}
  {{- end }}
{{- end }}
{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) (not $forJob.auth) }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (print $name "-auth") }}
{{- $key := .Values.auth.existingSecretPasswordKey }}
---
apiVersion: v1
kind: Secret
{{- /* After an ACL SETUSER default, the volumes accept no newly generated password. */}}
{{ include "grapevine.metadata" (dict "root" . "suffix" "-auth" "annotations" (dict "helm.sh/resource-policy" "keep")) }}
data:
  {{ quote $key }}: {{ b64enc .Values.auth.password | default (dig "data" $key (randAlphaNum 32 | b64enc) $installed) | quote }}
{{- end }}
