# Generated from deploy/helm/grapevine by `python -m deploy.helm.export`.
# The endpoint for `aws --endpoint-url`.
apiVersion: v1
kind: Service
metadata:
  name: grapevine-manage
  labels:
    app.kubernetes.io/name: grapevine-manage
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: grapevine-manage
  ports:
    - {name: api, port: 4566}
---
# Exactly one pod: its volume holds the desired state and the snapshots.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: grapevine-manage
  labels:
    app.kubernetes.io/name: grapevine-manage
spec:
  serviceName: grapevine-manage
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: grapevine-manage
  template:
    metadata:
      labels:
        app.kubernetes.io/name: grapevine-manage
    spec:
      serviceAccountName: grapevine-manage
      terminationGracePeriodSeconds: 10 # clusters keep running without the manager
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: manage
          image: grapevine
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command: [grapevine, manage]
          args:
            - --kubernetes
            - --host=* # IPv4 and IPv6
            - --dir=/data/managed
            - --credentials=/etc/grapevine/credentials
          ports:
            - {name: api, containerPort: 4566}
          startupProbe:
            tcpSocket: {port: api}
            periodSeconds: 1
            failureThreshold: 3600 # a restart makes a slow start no faster
          readinessProbe:
            tcpSocket: {port: api}
            periodSeconds: 5
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 192Mi
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: credentials, mountPath: /etc/grapevine, readOnly: true}
      volumes:
        - name: credentials
          secret:
            secretName: grapevine-manage
            defaultMode: 0440
  volumeClaimTemplates: # as large as all snapshots together
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
