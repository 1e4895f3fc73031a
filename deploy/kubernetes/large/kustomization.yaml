# An example: 6 shards with two replicas each, 16 GB of memory per node, and a faster storage class.
#   kubectl apply -k deploy/kubernetes/large
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
configMapGenerator:
  - name: grapevine
    behavior: merge
    literals:
      - SHARDS=6
      - REPLICAS=2
      - MEMORY_PERCENT=80
replicas:
  - name: grapevine
    count: 18 # SHARDS x (1 + REPLICAS)
patches:
  - target: {kind: StatefulSet, name: grapevine}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/resources/requests, value: {cpu: 2000m, memory: 16Gi}}
      - {op: replace, path: /spec/template/spec/containers/0/resources/limits/memory, value: 16Gi}
      - op: replace # two snapshots: 2.2 times MEMORY_PERCENT of the limit, and 128Mi
        path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage
        value: 29Gi
      - {op: add, path: /spec/volumeClaimTemplates/0/spec/storageClassName, value: fast}
