apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - services.yaml
  - nodes.yaml
  - routers.yaml
  - network.yaml
# Before you lower SHARDS or the memory, see "If the data does not fit" in docs/operate/kubernetes.md.
configMapGenerator:
  - name: grapevine
    literals:
      - SHARDS=3
      - REPLICAS=1 # of each shard; the StatefulSet of the nodes needs SHARDS x (1 + REPLICAS) pods
      - CLUSTER_MODE=enabled
      - TERMINATION_GRACE_SECONDS=600 # as terminationGracePeriodSeconds in nodes.yaml; routers.yaml has 15 more
      - MEMORY_PERCENT=75 # of a node's memory limit for keys and values; the rest is for the process and its buffers
    files:
      - grapevine.conf
  - name: grapevine-live
    options: {disableNameSuffixHash: true} # so that a change restarts no pod
    files:
      - live.conf
images:
  - name: grapevine
    newTag: 0.14.0
