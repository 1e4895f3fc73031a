# Generated from deploy/helm/grapevine by `python -m deploy.helm.export`.
# The DNS names of the nodes. They resolve before a node is ready, because nodes must find each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: grapevine
  labels:
    app.kubernetes.io/name: grapevine
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: grapevine
    app.kubernetes.io/component: node
  ports:
    - {name: client, port: 7000}
    - {name: http, port: 9121}
---
# An entry point for clients.
apiVersion: v1
kind: Service
metadata:
  name: grapevine-client
  labels:
    app.kubernetes.io/name: grapevine
    app.kubernetes.io/component: router
spec:
  selector:
    app.kubernetes.io/name: grapevine
    app.kubernetes.io/component: router
  ports:
    - {name: client, port: 6379, targetPort: client}
    - {name: proxy, port: 6378, targetPort: proxy} # for clients without cluster support
