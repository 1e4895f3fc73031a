# One node for clients that see a plain Redis, without replicas and routers.
#   kubectl apply -k deploy/kubernetes/single
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
configMapGenerator:
  - name: grapevine
    behavior: merge
    literals:
      - SHARDS=1
      - REPLICAS=0
      - CLUSTER_MODE=disabled
replicas:
  - name: grapevine
    count: 1
patches:
  - target: {kind: Service, name: grapevine-client}
    patch: |
      - {op: replace, path: /spec/selector/app.kubernetes.io~1component, value: node}
      - {op: replace, path: /metadata/labels/app.kubernetes.io~1component, value: node}
      - {op: remove, path: /spec/ports/1} # the proxy's port
  - target: {kind: NetworkPolicy, name: grapevine}
    patch: |
      - {op: remove, path: /spec/ingress/0/ports/1}
  - target: {kind: StatefulSet, name: grapevine-router}
    patch: |
      $patch: delete
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: grapevine-router}
  - target: {kind: PodDisruptionBudget, name: grapevine-router}
    patch: |
      $patch: delete
      apiVersion: policy/v1
      kind: PodDisruptionBudget
      metadata: {name: grapevine-router}
