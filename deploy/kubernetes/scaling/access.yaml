# Generated from deploy/helm/grapevine by `python -m deploy.helm.export`.
# A terminating pod reads the StatefulSet's replica count, to distinguish scaling in from a restart. The ConfigMap states the topology.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: grapevine-scaling
  labels:
    app.kubernetes.io/name: grapevine
rules: # the StatefulSet has no resourceNames: kustomize would take its name for the ConfigMap's, and add its hash
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [grapevine], verbs: [get]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: grapevine-scaling
  labels:
    app.kubernetes.io/name: grapevine
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: grapevine-scaling}
subjects:
  - {kind: ServiceAccount, name: grapevine}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: grapevine
  labels:
    app.kubernetes.io/name: grapevine
