{{- /*
Deletes the failed pods that an older Helm or an older chart has left. Helm deletes only what has the name of a hook, so each
gets a hook that does nothing. That runs after the upgrade, which it must not hold up.
*/}}
{{- $name := include "grapevine.fullname" . }}
{{- range $suffix := .Release.IsUpgrade | ternary (list "-fit-upgrade" "-fit-rollback" "-test") list }}
{{- $phase := lookup "v1" "Pod" $.Release.Namespace (print $name $suffix) | dig "status" "phase" "" }}
{{- if has $phase (list "Failed" "Pending") }}{{/* Helm gives up on a pod that cannot start */}}
{{- $hook := dict "helm.sh/hook" "post-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
---
apiVersion: v1
kind: Pod
{{ include "grapevine.metadata" (dict "root" $ "suffix" $suffix "component" "test" "annotations" $hook) }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "grapevine.podSettings" $ | nindent 2 }}
  containers:
    - name: nothing
      {{- include "grapevine.containerSettings" $ | nindent 6 }}
      command: [sleep, "0"]
      resources: {{- toYaml $.Values.router.resources | nindent 8 }}
{{- end }}
{{- end }}
