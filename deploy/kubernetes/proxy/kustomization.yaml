# The base cluster as one server for any client: its routers proxy requests (docs/use/proxy-mode.md). grapevine-client leads
# to the primaries, grapevine-reader to replicas, both on port 6379.
#   kubectl apply -k deploy/kubernetes/proxy
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
  - reader.yaml
patches:
  - target: {kind: StatefulSet, name: grapevine-router}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --set=router-reader-port=6381}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --set=router-mode=proxy}
      - {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: reader, containerPort: 6381}}
  - target: {kind: NetworkPolicy, name: grapevine}
    patch: |
      - {op: add, path: /spec/ingress/0/ports/-, value: {port: reader}}
