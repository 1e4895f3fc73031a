# The base cluster with data tiering: values that do not fit into a node's memory go to its machine's disk.
#   kubectl apply -k deploy/kubernetes/tiering
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
patches:
  - target: {kind: StatefulSet, name: grapevine}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --set=tiering-dir=/tier}
      - op: add # 95% of the volume
        path: /spec/template/spec/containers/0/args/-
        value: --set=tiering-max-bytes=10200547328
      - {op: add, path: /spec/template/spec/containers/0/resources/requests/ephemeral-storage, value: 10Gi}
      - {op: add, path: /spec/template/spec/containers/0/volumeMounts/-, value: {name: tier, mountPath: /tier}}
      - {op: add, path: /spec/template/spec/volumes/-, value: {name: tier, emptyDir: {sizeLimit: 10Gi}}}
      - op: replace # two snapshots, with the values of both tiers
        path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage
        value: 23Gi
