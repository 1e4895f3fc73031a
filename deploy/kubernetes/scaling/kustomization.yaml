# The base, with pods that understand `kubectl scale` in both directions, record events,
# and take the router of a lost machine out of the Services.
#   kubectl apply -k deploy/kubernetes/scaling
#   kubectl scale statefulset/grapevine --replicas=12
# An overlay that has the rights of zones/ too needs both access.yaml and one serviceAccountName.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
  - access.yaml
configMapGenerator:
  - name: grapevine
    behavior: merge
    literals:
      - SCALE_BY_POD_COUNT=yes
      - TERMINATION_GRACE_SECONDS=3600
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: add, path: /spec/template/spec/serviceAccountName, value: grapevine}
      - {op: replace, path: /spec/template/spec/automountServiceAccountToken, value: true}
      - op: add # turns on events
        path: /spec/template/spec/containers/0/env/-
        value: {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
  - target: {kind: StatefulSet, name: grapevine}
    patch: |
      # A pod that is removed migrates its slots first; a restart takes only seconds.
      - {op: replace, path: /spec/template/spec/terminationGracePeriodSeconds, value: 3600}
  - target: {kind: StatefulSet, name: grapevine-router}
    patch: |
      - {op: replace, path: /spec/template/spec/terminationGracePeriodSeconds, value: 3615}
