# Three independent nodes for memcached clients. `config get cluster` at grapevine-client lists all of them.
#   kubectl apply -k deploy/kubernetes/memcached
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../single
configMapGenerator:
  - name: grapevine
    behavior: merge
    literals:
      - SHARDS=3
      - MAXMEMORY=700mb
      - GRAPEVINE_POD=memcached # lets the nodes follow live.conf
      - MEMCACHED_NODES=grapevine-0.grapevine:11211 grapevine-1.grapevine:11211 grapevine-2.grapevine:11211
replicas:
  - name: grapevine
    count: 3
patches:
  - target: {kind: StatefulSet, name: grapevine}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/command, value: [grapevine, node]}
      - op: replace
        path: /spec/template/spec/containers/0/args
        value:
          - --port=21211 # for Redis clients: grapevine manage and diagnostics
          - --config=/etc/grapevine/grapevine.conf
          - --dir=/data
          - --set=gossip-key-file= # these nodes use no cluster bus
          - --set=memcached-port=11211
          - --set=memcached-nodes=$(MEMCACHED_NODES)
          - --set=maxmemory=$(MAXMEMORY)
          - --set=http-port=9121
          - --set=zone=$(ZONE)
          - --engine=memcached
      - op: replace
        path: /spec/template/spec/containers/0/ports
        value:
          - {name: client, containerPort: 11211}
          - {name: redis, containerPort: 21211}
          - {name: http, containerPort: 9121}
      - {op: add, path: /spec/template/spec/volumes/-, value: {name: state, emptyDir: {}}} # nothing outlives a pod
      - {op: replace, path: /spec/volumeClaimTemplates, value: []}
  - target: {kind: Service, name: grapevine}
    patch: |
      - {op: replace, path: /spec/ports/0/port, value: 11211}
  - target: {kind: Service, name: grapevine-client}
    patch: |
      - {op: replace, path: /spec/ports/0/port, value: 11211}
  - target: {kind: NetworkPolicy, name: grapevine}
    patch: |
      - {op: add, path: /spec/ingress/0/ports/-, value: {port: redis}}
