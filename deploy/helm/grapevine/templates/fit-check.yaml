{{- /*
Stops an upgrade or a rollback that would evict data. An upgrade gets the hook only if it takes room away. A rollback uses the
hook of the revision that it returns to, which cannot know what comes later.
*/}}
{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- $name := include "grapevine.fullname" . }}
{{- if and $layout.nodes (not $layout.memcached) (not .Values.allowEviction) }}
{{- $limit := include "grapevine.limitBytes" . | int64 }}
{{- $maxmemory := include "grapevine.maxmemoryBytes" . }}
{{- $tier := (.Values.tiering | default dict).size | default "0" | include "grapevine.tieringBytes" | int64 }}
{{- $settings := (lookup "v1" "ConfigMap" .Release.Namespace $name).data }}
{{- $installed := include "grapevine.installedNodes" . | fromJson }}
{{- /* After `helm template`, kubectl would run the hook as a pod, and fail to change it later. */}}
{{- $operations := include "grapevine.seesCluster" . | empty | ternary list (list "rollback") }}
{{- if and $settings $installed }}
{{- $container := first $installed.spec.template.spec.containers }}
{{- $oldLimit := dig "resources" "limits" "memory" "0" $container | include "grapevine.bytes" | int64 }}
{{- $oldMaxmemory := include "grapevine.installedMaxmemoryBytes" (list $installed $settings) }}
{{- $oldTier := join " " $container.args | regexFind "tiering-max-bytes=[0-9]+" | regexFind "[0-9]+" | int64 }}
{{- $shrinks := or (lt (int $layout.shards) (int $settings.SHARDS)) (lt (int $layout.nodes) (int $installed.spec.replicas)) (lt $tier $oldTier) }}
{{- range list (list $limit $oldLimit) (list $maxmemory $oldMaxmemory) }}
{{- $new := first . | int64 }}{{ $old := last . | int64 }}{{/* 0 is no limit */}}
{{- $shrinks = or $shrinks (and $new (or (not $old) (lt $new $old))) }}
{{- end }}
{{- /* Without a ready pod, the upgrade is likely the repair of a release that is too large to be scheduled. */}}
{{- if and $shrinks (dig "status" "readyReplicas" 0 $installed) }}{{ $operations = append $operations "upgrade" }}{{ end }}
{{- end }}
{{- range $operations }}
{{- $hook := dict "helm.sh/hook" (print "pre-" .) "helm.sh/hook-delete-policy" (include "grapevine.hookDeletion" $) "helm.sh/hook-output-log-policy" "hook-failed" }}
---
apiVersion: v1
kind: Pod
{{- /* The network policy admits the component `test`. */}}
{{ include "grapevine.metadata" (dict "root" $ "suffix" (print "-fit-" .) "component" "test" "annotations" $hook) }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "grapevine.podSettings" $ | nindent 2 }}
  containers:
    - name: check
      {{- include "grapevine.containerSettings" $ | nindent 6 }}
      command: [grapevine, -m, deploy.commands.fit_check]
      args:
        - {{ . }}
        - --pods={{ $name }}-{}.{{ $name }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
        - --keys=/etc/grapevine/keys
        - --shards={{ $layout.shards }}
        - --maxmemory={{ $maxmemory }}
        - --limit-bytes={{ $limit }}
        - --tiering-bytes={{ $tier }}
      resources: {{- toYaml $.Values.router.resources | nindent 8 }}
      volumeMounts:
        - {name: keys, mountPath: /etc/grapevine/keys, readOnly: true}
  volumes: {{- include "grapevine.keysVolume" $ | nindent 4 }}
{{- end }}
{{- end }}
