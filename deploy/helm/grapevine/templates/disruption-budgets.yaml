{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- if and $layout.nodes .Values.podDisruptionBudget.enabled }}
# A drain evicts one pod at a time, and the next eviction waits until that pod is ready again. Nodes and routers
# share the budget, because both vote.
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "grapevine.metadata" (dict "root" .) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "grapevine.selector" (list . "") | nindent 6 }}
{{- end }}
