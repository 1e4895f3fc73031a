{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- if $layout.nodes }}
# The DNS names of the nodes. They resolve before a node is ready, because nodes must find each other to become ready.
apiVersion: v1
kind: Service
{{ include "grapevine.metadata" (dict "root" . "component" "node") }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "grapevine.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: client, port: {{ $layout.memcached | ternary 11211 7000 }}}
    - {name: http, port: 9121}
{{- $component := $layout.hasRouters | ternary "router" "node" }}
{{- range $layout.services }}
---
# An entry point for clients.
apiVersion: v1
kind: Service
{{ include "grapevine.metadata" (dict "root" $ "suffix" (print "-" .name) "component" $component "annotations" $.Values.service.annotations) }}
spec:
  {{- if ne $.Values.service.type "ClusterIP" }}
  type: {{ $.Values.service.type }}
  {{- end }}
  {{- with $.Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- if eq ($.Values.service.sessionAffinity | default "None") "ClientIP" }}
  sessionAffinity: ClientIP
  # Only a new connection renews the affinity, and a pool opens few. So this is the maximum, a day.
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 86400}}
  {{- end }}
  selector: {{- include "grapevine.selector" (list $ $component) | nindent 4 }}
  ports:
    - {name: {{ eq .name "sentinel" | ternary "sentinel" "client" }}, port: {{ .port }}, targetPort: {{ .name }}}
    {{- if and $layout.proxyPort (eq .name "client") }}
    - {name: proxy, port: {{ $layout.proxyPort }}, targetPort: proxy} # for clients without cluster support
    {{- end }}
{{- end }}
{{- end }}
