# The API of Amazon ElastiCache, with clusters in this namespace: docs/operate/elasticache-api.md.
#   kubectl create secret generic grapevine-manage --from-file=credentials=$HOME/.aws/credentials
#   kubectl apply -k deploy/kubernetes/manage
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - access.yaml
  - manager.yaml
images:
  - name: grapevine
    newTag: 0.14.0
