{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- if and $layout.nodes .Values.networkPolicy.enabled }}
{{- $members := include "grapevine.selector" (list . "") }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "grapevine.metadata" (dict "root" .) }}
spec:
  podSelector:
    matchLabels: {{- $members | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from: # clients; members also replicate through the client port
        {{- if .Values.networkPolicy.allowNamespace }}
        - podSelector: {}
        {{- else }}
        - podSelector:
            matchLabels: {{- $members | nindent 14 }}
        - podSelector:
            matchLabels: {{- include "grapevine.selector" (list . "test") | nindent 14 }}
        {{- end }}
        {{- with .Values.networkPolicy.extraClients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {port: client}
        {{- range $layout.routerPorts }}
        - {port: {{ .name }}}
        {{- end }}
        {{- if $layout.memcached }}
        - {port: redis}
        {{- end }}
    - from: # the cluster bus: members only
        - podSelector:
            matchLabels: {{- $members | nindent 14 }}
      ports:
        - {port: bus}
        - {port: bus-udp, protocol: UDP}
    {{- with .Values.networkPolicy.httpClients }}
    - from: {{- toYaml . | nindent 8 }}
    {{- else }}
    - from: # metrics: any pod
        - namespaceSelector: {}
    {{- end }}
      ports:
        - {port: http}
{{- end }}
