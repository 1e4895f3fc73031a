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
  - apiGroups: [""] # a router deletes the pod of one whose machine is lost, which takes that out of the Services
    resources: [pods]
    verbs: [get, delete]
    resourceNames: # kustomize adds no namePrefix to these
      - grapevine-router-0
      - grapevine-router-1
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
