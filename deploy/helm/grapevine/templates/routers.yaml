{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- if $layout.hasRouters }}
{{- with .Values.router }}
# The routers: they hold no data, lead clients to the right node, and vote.
{{ include "grapevine.members" (dict "root" $ "component" "router" "suffix" "-router" "replicas" .replicaCount "graceSeconds" (add 10 .preStopSeconds (int $layout.graceSeconds)) "resources" .resources "storage" "128Mi") }}
{{- end }}
{{- end }}
