{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- $service := first $layout.services }}
{{- $protocol := has .Values.architecture (list "memcached" "manage") | ternary .Values.architecture "redis" }}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" (include "grapevine.hookDeletion" .) "helm.sh/hook-output-log-policy" "hook-succeeded,hook-failed" }}
apiVersion: v1
kind: Pod
{{ include "grapevine.metadata" (dict "root" . "suffix" "-test" "component" "test" "annotations" $hook) }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "grapevine.podSettings" . | nindent 2 }}
  containers:
    - name: test
      {{- include "grapevine.containerSettings" . | nindent 6 }}
      command: [grapevine, -m, deploy.helm.release_probe]
      args: [{{ $protocol }}, {{ include "grapevine.fullname" . }}-{{ $service.name }}, {{ quote $service.port }}, /etc/grapevine/keys, {{ quote $layout.proxyPort }}]
      resources: {{- toYaml .Values.router.resources | nindent 8 }}
      volumeMounts:
        - {name: keys, mountPath: /etc/grapevine/keys, readOnly: true}
  volumes: {{- include "grapevine.keysVolume" . | nindent 4 }}
