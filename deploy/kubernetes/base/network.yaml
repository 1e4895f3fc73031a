# Generated from deploy/helm/grapevine by `python -m deploy.helm.export`.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: grapevine
  labels:
    app.kubernetes.io/name: grapevine
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: grapevine
  policyTypes: [Ingress]
  ingress:
    - from: # clients; members also replicate through the client port
        - podSelector: {}
      ports:
        - {port: client}
        - {port: proxy}
    - from: # the cluster bus: members only
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: grapevine
      ports:
        - {port: bus}
        - {port: bus-udp, protocol: UDP}
    - from: # metrics: any pod
        - namespaceSelector: {}
      ports:
        - {port: http}
---
# A drain evicts one pod at a time. Its shard fails over first, and the next eviction waits until the shard has a
# complete replica again.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: grapevine
  labels:
    app.kubernetes.io/name: grapevine
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: grapevine
      app.kubernetes.io/component: node
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: grapevine-router
  labels:
    app.kubernetes.io/name: grapevine
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: grapevine
      app.kubernetes.io/component: router
