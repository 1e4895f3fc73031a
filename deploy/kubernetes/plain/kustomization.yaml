# One shard whose clients see a plain Redis: all databases, multi-key commands, no redirections.
#   kubectl apply -k deploy/kubernetes/plain
# grapevine-primary forwards to the current primary, grapevine-reader to a replica, both on port 6379; clients that use
# Sentinel ask grapevine-sentinel, port 26379, for mymaster.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
  - services.yaml
configMapGenerator:
  - name: grapevine
    behavior: merge
    literals:
      - SHARDS=1
      - REPLICAS=2
      - CLUSTER_MODE=disabled
replicas:
  - name: grapevine
    count: 3 # 1 + REPLICAS
patches:
  - target: {kind: StatefulSet, name: grapevine-router}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/args/12, value: --set=router-primary-port=6380} # instead of the proxy's port
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --set=router-reader-port=6381}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --set=sentinel-port=26379}
      - {op: replace, path: /spec/template/spec/containers/0/ports/4, value: {name: primary, containerPort: 6380}}
      - {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: reader, containerPort: 6381}}
      - {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: sentinel, containerPort: 26379}}
  - target: {kind: NetworkPolicy, name: grapevine}
    patch: |
      - {op: replace, path: /spec/ingress/0/ports/1, value: {port: primary}}
      - {op: add, path: /spec/ingress/0/ports/-, value: {port: reader}}
      - {op: add, path: /spec/ingress/0/ports/-, value: {port: sentinel}}
  - target: {kind: Service, name: grapevine-client} # only cluster clients need it
    patch: |
      $patch: delete
      apiVersion: v1
      kind: Service
      metadata: {name: grapevine-client}
