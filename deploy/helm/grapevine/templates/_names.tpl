{{/* Names, labels and metadata. */}}

{{- define "grapevine.name" -}}
{{ .Values.nameOverride | default "grapevine" }}
{{- end }}

{{- define "grapevine.fullname" -}}
{{- $name := include "grapevine.name" . -}}
{{ .Values.fullnameOverride | default (contains $name .Release.Name | ternary .Release.Name (print .Release.Name "-" $name)) }}
{{- end }}

{{- define "grapevine.account" -}}
{{- $suffix := eq .Values.architecture "manage" | ternary "-manage" "" -}}
{{ .Values.serviceAccount.name | default (print (include "grapevine.fullname" .) $suffix) }}
{{- end }}

{{/* The names in a generated certificate, separated by commas. */}}
{{- define "grapevine.dnsNames" -}}
{{- $name := include "grapevine.fullname" . }}
{{- $space := .Release.Namespace }}
{{- $hosts := list (print "*." $name) }}
{{- range (include "grapevine.layout" . | fromYaml).services }}{{ $hosts = append $hosts (print $name "-" .name) }}{{ end }}
{{- $names := .Values.tls.extraDnsNames }}
{{- range $hosts }}
{{- $names = concat $names (list . (print . "." $space) (print . "." $space ".svc") (print . "." $space ".svc." $.Values.clusterDomain)) }}
{{- end }}
{{- join "," $names }}
{{- end }}

{{- define "grapevine.image" -}}
{{- $image := .Values.image -}}
{{- with .Values.global.imageRegistry | default $image.registry }}{{ . }}/{{ end -}}
{{ $image.repository }}{{ with $image.digest }}@{{ . }}{{ else }}:{{ $image.tag | default .Chart.AppVersion }}{{ end }}
{{- end }}

{{/*
Takes (list $ COMPONENT). An empty component selects nodes and routers. The manager, the test pod and the Job have names of
their own, because they are not members. Selectors cannot change after the installation.
*/}}
{{- define "grapevine.selector" -}}
{{- $root := first . }}{{ $component := last . -}}
app.kubernetes.io/name: {{ include "grapevine.name" $root }}{{ if has $component (list "manage" "test" "keys") }}-{{ $component }}
{{- else if $component }}
app.kubernetes.io/component: {{ $component }}
{{- end }}
app.kubernetes.io/instance: {{ quote $root.Release.Name }}
{{- end }}

{{/* Takes (dict "root" $), and optionally suffix or name, component, labels, annotations and clusterWide. */}}
{{- define "grapevine.metadata" -}}
{{- $root := .root -}}
metadata:
  name: {{ .name | default (print (include "grapevine.fullname" $root) (.suffix | default "")) }}
  {{- if not .clusterWide }}
  namespace: {{ quote $root.Release.Namespace }}
  {{- end }}
  labels:
    {{- include "grapevine.selector" (list $root (.component | default "")) | nindent 4 }}
    app.kubernetes.io/managed-by: {{ $root.Release.Service }}
    helm.sh/chart: {{ $root.Chart.Name }}-{{ $root.Chart.Version | replace "+" "_" }}
    {{- with merge (dict) (.labels | default dict) $root.Values.commonLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with merge (dict) (.annotations | default dict) $root.Values.commonAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
