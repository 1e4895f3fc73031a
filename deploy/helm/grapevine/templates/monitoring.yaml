{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- $name := include "grapevine.fullname" . }}
{{- $metrics := .Values.metrics }}
{{- if $metrics.serviceMonitor.enabled }}
apiVersion: v1
kind: Service
{{ include "grapevine.metadata" (dict "root" . "suffix" "-metrics" "component" "metrics") }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "grapevine.selector" (list . "") | nindent 4 }}
  ports:
    - {name: http, port: 9121}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "grapevine.metadata" (dict "root" . "labels" $metrics.serviceMonitor.labels) }}
spec:
  selector:
    matchLabels: {{- include "grapevine.selector" (list . "metrics") | nindent 6 }}
  endpoints:
    - port: http
      interval: {{ $metrics.serviceMonitor.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]} # addresses change
{{- end }}
{{- if $metrics.prometheusRule.enabled }}
{{- $unknown := $metrics.prometheusRule.disabledAlerts }}
{{- $disabled := empty $layout.replicas | ternary (concat $unknown (list "GrapevineNoCopy" "GrapevineCannotLoseMachine")) $unknown }}
{{- /* Without this filter, each release would also alert on other releases and on redis_exporter's metrics. */}}
{{- $filtered := printf "${1}{namespace=%q,job=%q,${2}}" .Release.Namespace $name }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "grapevine.metadata" (dict "root" . "labels" $metrics.prometheusRule.labels) }}
spec:
  groups:
    {{- range (.Files.Get "monitoring/alarms.yaml" | fromYaml).groups | required "the chart's link to deploy/monitoring is broken" }}
    - name: {{ .name }}
      rules:
        {{- range .rules }}
        {{- $unknown = without $unknown .alert }}
        {{- if not (has .alert $disabled) }}
        {{- $expr := regexReplaceAll `\b((?:redis|grapevine|process)_\w+|up)\b(?:\{([^}]*)\})?` .expr $filtered | replace ",}" "}" }}
        {{- list (set . "expr" $expr) | toYaml | nindent 8 }}
        {{- end }}
        {{- end }}
    {{- end }}
{{- with $unknown }}
{{- fail (printf "metrics.prometheusRule.disabledAlerts: there is no alert %s; see docs/operate/monitoring.md" (first .)) }}
{{- end }}
{{- end }}
{{- if $metrics.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
{{ include "grapevine.metadata" (dict "root" . "suffix" "-dashboard" "labels" $metrics.dashboard.labels) }}
data:
  grapevine.json: {{ .Files.Get "monitoring/dashboard.json" | required "the chart's link to deploy/monitoring is broken" | toJson }}
{{- end }}
