# Generated from deploy/helm/grapevine by `python -m deploy.helm.export`.
# The routers: they hold no data, lead clients to the right node, and vote.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: grapevine-router
  labels:
    app.kubernetes.io/name: grapevine
    app.kubernetes.io/component: router
spec:
  serviceName: grapevine
  replicas: 2
  podManagementPolicy: Parallel # they wait for each other
  minReadySeconds: 5 # lets the voters spread over the machines again between the steps of a rolling update
  selector:
    matchLabels:
      app.kubernetes.io/name: grapevine
      app.kubernetes.io/component: router
  template:
    metadata:
      labels:
        app.kubernetes.io/name: grapevine
        app.kubernetes.io/component: router
      annotations:
        prometheus.io/port: "9121"
        prometheus.io/scrape: "true"
    spec:
      automountServiceAccountToken: false
      shareProcessNamespace: true # the process is not PID 1, so SIGTERM also works during startup
      terminationGracePeriodSeconds: 615 # TERMINATION_GRACE_SECONDS to wait for the nodes' rollout, and the time to stop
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
                  app.kubernetes.io/component: router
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
                  app.kubernetes.io/component: router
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
              app.kubernetes.io/component: router
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: grapevine
              app.kubernetes.io/component: router
      containers:
        - name: router
          image: grapevine
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command: [grapevine, pod, router]
          args:
            - --port=6379
            - --config=/etc/grapevine/grapevine.conf
            - --dir=/data
            - --shards=$(SHARDS)
            - --replicas=$(REPLICAS)
            - --cluster-mode=$(CLUSTER_MODE)
            - --password-file=/etc/grapevine/keys/password
            - --tls-dir=/etc/grapevine/keys
            - --encryption-key-file=/etc/grapevine/keys/encryption.keys
            - --set=http-port=9121
            - --set=cluster-announce-ip=$(POD_IP)
            - --set=zone=$(ZONE)
            - --set=router-proxy-port=6378
          ports:
            - {name: client, containerPort: 6379}
            - {name: bus, containerPort: 16379}
            - {name: bus-udp, containerPort: 16379, protocol: UDP}
            - {name: http, containerPort: 9121}
            - {name: proxy, containerPort: 6378}
          envFrom:
            - configMapRef: {name: grapevine}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: ZONE # pods carry their machine's label since Kubernetes 1.35
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: GRAPEVINE_MACHINE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          lifecycle:
            preStop: # keeps the ports open until every machine has removed this pod from the Services
              exec: {command: [sleep, "5"]}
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
              memory: 192Mi
            requests:
              cpu: 100m
              memory: 96Mi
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
        resources: {requests: {storage: 128Mi}}
