{{- /* Argo CD and `helm template` would render new keys each time. For them, this Job makes the keys once, inside the cluster. */}}
{{- with $secrets := include "grapevine.keysForJob" . | fromYaml }}
{{- $name := print (include "grapevine.fullname" $) "-keys" }}
{{- /* Argo CD runs it before it starts the pods, and before it prunes the Secrets of an earlier chart. */}}
{{- $object := dict "root" $ "name" $name "component" "keys" "annotations" (dict "argocd.argoproj.io/sync-wave" "-1") }}
{{- $job := include "grapevine.keysJob" (list $ $secrets) }}
apiVersion: v1
kind: ServiceAccount
{{ include "grapevine.metadata" $object }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "grapevine.metadata" $object }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]} # Kubernetes cannot limit this verb to names
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ values $secrets | sortAlpha | toJson }}, verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "grapevine.metadata" $object }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}}
---
apiVersion: batch/v1
kind: Job
{{- /* A Job cannot change, so another one gets another name. */}}
{{ include "grapevine.metadata" (merge (dict "name" (print $name "-" (sha256sum $job | trunc 8))) $object) }}
spec: {{- $job | nindent 2 }}
{{- end }}

{{- /* Takes (list $ SECRETS). */}}
{{- define "grapevine.keysJob" -}}
{{- $root := first . }}{{ $secrets := last . -}}
template:
  metadata:
    labels: {{- include "grapevine.podLabels" (list $root "keys") | nindent 6 }}
  spec:
    restartPolicy: Never
    serviceAccountName: {{ include "grapevine.fullname" $root }}-keys
    {{- include "grapevine.podSettings" $root | nindent 4 }}
    containers:
      - name: keys
        {{- include "grapevine.containerSettings" $root | nindent 8 }}
        command: [grapevine, -m, deploy.helm.make_keys]
        args:
          {{- range $option, $secret := $secrets }}
          - --{{ $option }}={{ $secret }}
          {{- end }}
          {{- if $secrets.auth }}
          - {{ print "--auth-key=" $root.Values.auth.existingSecretPasswordKey | quote }}
          {{- end }}
          {{- if $secrets.tls }}
          - {{ print "--dns-names=" (include "grapevine.dnsNames" $root) | quote }}
          {{- end }}
        resources: {{- toYaml $root.Values.router.resources | nindent 10 }}
        volumeMounts:
          - {name: scratch, mountPath: /tmp}
    volumes:
      - {name: scratch, emptyDir: {medium: Memory}}
{{- end }}
