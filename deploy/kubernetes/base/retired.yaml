# Up to 0.8, the routers had a budget of their own. `kubectl apply` deletes no object, and Kubernetes refuses to evict
# a pod that two budgets select. So this one replaces it, and selects no pod.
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
      app.kubernetes.io/component: none
