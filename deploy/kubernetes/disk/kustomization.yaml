# The base cluster with more snapshots than Redis's rules give: each node saves every minute if data has changed,
# and at shutdown.
#   kubectl apply -k deploy/kubernetes/disk
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
patches:
  - target: {kind: StatefulSet, name: grapevine}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --set=save=60 1}
