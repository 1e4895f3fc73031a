{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- $name := include "grapevine.fullname" . }}
{{- $account := include "grapevine.account" . }}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
{{ include "grapevine.metadata" (dict "root" . "name" $account "component" (empty $layout.nodes | ternary "manage" "") "annotations" .Values.serviceAccount.annotations) }}
{{- end }}
{{- if $layout.hasRole }}
---
# A terminating pod reads the StatefulSet's replica count, to distinguish scaling in from a restart. The ConfigMap states the topology.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "grapevine.metadata" (dict "root" . "suffix" "-scaling") }}
rules: # the StatefulSet has no resourceNames: kustomize would take its name for the ConfigMap's, and add its hash
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  {{- $routers := $layout.hasRouters | ternary (int .Values.router.replicaCount) 0 }}
  {{- if gt $routers 1 }}{{/* an empty list of names would mean all pods */}}
  - apiGroups: [""] # a router deletes the pod of one whose machine is lost, which takes that out of the Services
    resources: [pods]
    verbs: [get, delete]
    resourceNames: # kustomize adds no namePrefix to these
      {{- range until $routers }}
      - {{ $name }}-router-{{ . }}
      {{- end }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "grapevine.metadata" (dict "root" . "suffix" "-scaling") }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-scaling}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}}
{{- end }}
{{- if .Values.zones.readFromNodes }}
{{- /* All namespaces share these names. */}}
{{- $role := print $name "-zones:" .Release.Namespace | trimSuffix ":default" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "grapevine.metadata" (dict "root" . "name" $role "clusterWide" true) }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
{{ include "grapevine.metadata" (dict "root" . "name" $role "clusterWide" true) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
