{{- /* Argo CD and `helm template` would render new keys each time. For them, this Job makes the keys once, inside the cluster. */}}
{{- with $secrets := include "grapevine.keysForJob" . | fromYaml }}
{{- $name := print (include "grapevine.fullname" $) "-keys" }}
{{- $job := include "grapevine.keysJob" (list $ $secrets) }}
{{- /* A Job cannot change, so another one gets another name. */}}
{{- $jobName := print $name "-" (sha256sum $job | trunc 8) }}
{{- /*
Argo CD runs it before it starts the pods, and before it prunes the Secrets of an earlier chart.
It compares no hooks, so the other objects name the Job: a new one then causes a sync.
*/}}
{{- $annotations := dict "argocd.argoproj.io/sync-wave" "-1" "grapevine/job" $jobName }}
{{- $object := dict "root" $ "name" $name "component" "keys" "annotations" $annotations }}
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
{{ include "grapevine.metadata" (merge (dict "name" $jobName "annotations" (dict "argocd.argoproj.io/hook" "Sync")) $object) }}
spec: {{- $job | nindent 2 }}
{{- end }}

{{- /* Takes (list $ SECRETS). */}}
{{- define "grapevine.keysJob" -}}
{{- $root := first . }}{{ $secrets := last . -}}
ttlSecondsAfterFinished: 120 # so that the next `kubectl apply` runs it again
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
        {{- /* The chart brings the program along, so that a way back to the last release's image keeps the keys too. */}}
        command: [python, -c, "import grapevine, os; exec(os.environ['PROGRAM'])"]
        env:
          - name: PROGRAM
            value: | {{- $root.Files.Get "make_keys.py" | trim | nindent 14 }}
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
