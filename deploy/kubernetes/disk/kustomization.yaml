# The base cluster with persistence: each node saves a snapshot to its volume every minute if data has changed,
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
      - op: replace # two snapshots, the old and the new one
        path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage
        value: 2Gi
