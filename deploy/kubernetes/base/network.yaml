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
# A drain evicts one pod at a time, and the next eviction waits until that pod is ready again. Nodes and routers
# share the budget, because both vote.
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
