# Generated from deploy/helm/grapevine by `python -m deploy.helm.export`.
# The nodes: they hold the data, form the shards and elect a new primary when one is lost.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: grapevine
  labels:
    app.kubernetes.io/name: grapevine
    app.kubernetes.io/component: node
spec:
  serviceName: grapevine
  replicas: 6
  podManagementPolicy: Parallel # they wait for each other
  minReadySeconds: 5 # lets the voters spread over the machines again between the steps of a rolling update
  selector:
    matchLabels:
      app.kubernetes.io/name: grapevine
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/name: grapevine
        app.kubernetes.io/component: node
      annotations:
        prometheus.io/port: "9121"
        prometheus.io/scrape: "true"
    spec:
      automountServiceAccountToken: false
      shareProcessNamespace: true # the process is not PID 1, so SIGTERM also works during startup
      terminationGracePeriodSeconds: 600 # keep TERMINATION_GRACE_SECONDS in the ConfigMap equal to this
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: grapevine
              topologyKey: topology.kubernetes.io/zone
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: node
                  app.kubernetes.io/name: grapevine
              topologyKey: topology.kubernetes.io/zone
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: grapevine
              topologyKey: kubernetes.io/hostname
            weight: 90
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: node
                  app.kubernetes.io/name: grapevine
              topologyKey: kubernetes.io/hostname
            weight: 60
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: grapevine
              app.kubernetes.io/component: node
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: grapevine
              app.kubernetes.io/component: node
      containers:
        - name: node
          image: grapevine
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command: [grapevine, pod, node]
          args:
            - --port=7000
            - --config=/etc/grapevine/grapevine.conf
            - --dir=/data
            - --shards=$(SHARDS)
            - --replicas=$(REPLICAS)
            - --cluster-mode=$(CLUSTER_MODE)
            - --memory-percent=$(MEMORY_PERCENT)
            - --password-file=/etc/grapevine/keys/password
            - --tls-dir=/etc/grapevine/keys
            - --encryption-key-file=/etc/grapevine/keys/encryption.keys
            - --set=http-port=9121
            - --set=cluster-announce-ip=$(POD_IP)
            - --set=zone=$(ZONE)
            - --set=spread-databases-limit=16
          ports:
            - {name: client, containerPort: 7000}
            - {name: bus, containerPort: 17000}
            - {name: bus-udp, containerPort: 17000, protocol: UDP}
            - {name: http, containerPort: 9121}
          envFrom:
            - configMapRef: {name: grapevine}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: ZONE # pods carry their machine's label since Kubernetes 1.35
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: GRAPEVINE_MACHINE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 3600 # a restart makes a slow start no faster
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            successThreshold: 4 # the same pause: before 1.34, Parallel ignores minReadySeconds
          resources: # avoid a CPU limit: a throttled member misses its deadlines
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - {name: state, mountPath: /data}
            - {name: config, mountPath: /etc/grapevine/grapevine.conf, subPath: grapevine.conf, readOnly: true}
            - {name: keys, mountPath: /etc/grapevine/keys, readOnly: true}
            - {name: config, mountPath: /etc/grapevine/stated, readOnly: true} # Kubernetes updates no subPath
            - mountPath: /etc/grapevine/live
              name: live
      volumes:
        - name: config
          configMap: {name: grapevine}
        - name: keys
          secret:
            secretName: grapevine-gossip
            defaultMode: 0440
            optional: true # if it is missing, the pod logs how to create it
        - configMap:
            name: grapevine-live
          name: live
  volumeClaimTemplates: # the member's identity and votes, and a node's snapshots
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 2Gi}}
