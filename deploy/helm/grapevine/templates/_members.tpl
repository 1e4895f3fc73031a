{{/*
The StatefulSet of the nodes or routers. Takes a dict with root, component, suffix, replicas, graceSeconds, resources,
storage, minReadySeconds and annotations. Users' kustomize patches address list items by index, so add new items at the end.
*/}}
{{- define "grapevine.members" -}}
{{- $root := .root }}{{ $values := .root.Values }}
{{- $layout := include "grapevine.layout" $root | fromYaml }}
{{- $name := include "grapevine.fullname" $root }}
{{- $selector := include "grapevine.selector" (list $root .component) }}
{{- $router := eq .component "router" }}
{{- $port := $router | ternary 6379 7000 }}
{{- $tier := $router | ternary dict ($values.tiering | default dict) }}
{{- $readAtStart := list (include "grapevine.startSettings" $root | fromJson) $values.auth.password }}
{{- $claim := list $root "state" ($router | ternary $values.router.storageClass nil) .storage }}
{{- $annotations := merge (include "grapevine.claimRecord" $claim | fromYaml) (.annotations | default dict) -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "grapevine.metadata" (set . "annotations" $annotations) }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .replicas }}
  podManagementPolicy: Parallel # they wait for each other
  minReadySeconds: {{ .minReadySeconds | default 5 }} # lets the voters spread over the machines again between the steps of a rolling update
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "grapevine.podLabels" (list $root .component) | nindent 8 }}
      annotations:
        checksum/config: {{ toJson $readAtStart | sha256sum | trunc 8 | quote }}
        {{- merge (dict) $values.podAnnotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9121") | toYaml | nindent 8 }}
    spec:
      automountServiceAccountToken: {{ or $layout.hasRole $values.zones.readFromNodes }}
      {{- if or $values.serviceAccount.create $values.serviceAccount.name }}
      serviceAccountName: {{ include "grapevine.account" $root }}
      {{- end }}
      shareProcessNamespace: true # the process is not PID 1, so SIGTERM also works during startup
      terminationGracePeriodSeconds: {{ int .graceSeconds }}{{ if $router }} # TERMINATION_GRACE_SECONDS to wait for the nodes' rollout, and the time to stop{{ else }} # keep TERMINATION_GRACE_SECONDS in the ConfigMap equal to this{{ end }}
      {{- include "grapevine.podSettings" $root | nindent 6 }}
      affinity: {{- include "grapevine.affinity" (list $root .component) | nindent 8 }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ $values.zones.whenUnsatisfiable }}
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
      containers:
        - name: {{ .component }}
          {{- include "grapevine.containerSettings" $root | nindent 10 }}
          {{- if $layout.memcached }}
          command: [grapevine, node]
          args:
            - --port=21211 # for Redis clients: diagnostics
            - --config=/etc/grapevine/grapevine.conf
            - --dir=/data
            - --set=gossip-key-file= # these nodes use no cluster bus
            - --set=memcached-port=11211
            - --set=memcached-nodes=$(MEMCACHED_NODES)
            - --set=maxmemory=$(MAXMEMORY)
            - --set=http-port=9121
            - --set=zone=$(ZONE)
            - --engine=memcached
            {{- if $tier.size }}
            {{- include "grapevine.tieringArguments" $tier.size | nindent 12 }}
            {{- end }}
          ports:
            - {name: client, containerPort: 11211}
            - {name: redis, containerPort: 21211}
            - {name: http, containerPort: 9121}
          {{- else }}
          command: [grapevine, pod, {{ .component }}]
          args:
            - --port={{ $port }}
            - --config=/etc/grapevine/grapevine.conf
            - --dir=/data
            - --shards=$(SHARDS)
            - --replicas=$(REPLICAS)
            - --cluster-mode=$(CLUSTER_MODE)
            {{- if not $router }}
            - $(MEMORY_OPTION)
            {{- end }}
            - --password-file=/etc/grapevine/keys/password
            - --tls-dir=/etc/grapevine/keys
            - --encryption-key-file=/etc/grapevine/keys/encryption.keys
            - --set=http-port=9121
            - --set=cluster-announce-ip=$(POD_IP)
            - --set=zone=$(ZONE)
            {{- if and (not $router) (eq (include "grapevine.spreadsAny" $root) "true") }}
            - --set=spread-databases-limit=16
            {{- end }}
            {{- if $router }}
            {{- range $layout.routerPorts }}
            - --set={{ .parameter }}={{ .port }}
            {{- end }}
            {{- if eq $layout.kind "proxy" }}
            - --set=router-mode=proxy
            {{- end }}
            {{- else if $layout.onDisk }}
            - $(SAVE_OPTION)
            {{- end }}
            {{- if $tier.size }}
            {{- include "grapevine.tieringArguments" $tier.size | nindent 12 }}
            {{- end }}
            {{- if $values.zones.readFromNodes }}
            - --zone-of-node=$(NODE)
            {{- end }}
          ports:
            - {name: client, containerPort: {{ $port }}}
            - {name: bus, containerPort: {{ add 10000 $port }}}
            - {name: bus-udp, containerPort: {{ add 10000 $port }}, protocol: UDP}
            - {name: http, containerPort: 9121}
            {{- if $router }}
            {{- range $layout.routerPorts }}
            - {name: {{ .name }}, containerPort: {{ .port }}}
            {{- end }}
            {{- end }}
          {{- end }}
          envFrom:
            - configMapRef: {name: {{ $name }}}
            {{- if and $values.s3.existingSecret (not $router) }}
            - secretRef: {name: {{ quote $values.s3.existingSecret }}}
            {{- end }}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: ZONE # pods carry their machine's label since Kubernetes 1.35
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: GRAPEVINE_MACHINE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- if $values.zones.readFromNodes }}
            - name: NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- end }}
            {{- if $layout.hasRole }}
            - name: POD_UID # turns on events
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
            {{- end }}
            {{- with concat ($router | ternary list (include "grapevine.s3Env" $root | fromYamlArray)) $values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- if and $router $values.router.preStopSeconds }}
          lifecycle:
            preStop: # keeps the ports open until every machine has removed this pod from the Services
              exec: {command: [sleep, {{ quote $values.router.preStopSeconds }}]}
          {{- end }}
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
            {{- if semverCompare "<1.34-0" $root.Capabilities.KubeVersion.Version }}
            successThreshold: {{ div (add 3 (.minReadySeconds | default 5)) 2 }} # the same pause: before 1.34, Parallel ignores minReadySeconds
            {{- end }}
          resources: # avoid a CPU limit: a throttled member misses its deadlines
            {{- toYaml .resources | nindent 12 }}
          volumeMounts:
            - {name: state, mountPath: /data}
            - {name: config, mountPath: /etc/grapevine/grapevine.conf, subPath: grapevine.conf, readOnly: true}
            - {name: keys, mountPath: /etc/grapevine/keys, readOnly: true}
            - {name: config, mountPath: /etc/grapevine/stated, readOnly: true} # Kubernetes updates no subPath
            {{- with $values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
            {{- if $tier.size }}
            - {name: tier, mountPath: /tier}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- include "grapevine.keysVolume" $root | nindent 8 }}
        {{- with $values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if and $tier.size $tier.storageClass }}
        - name: tier
          ephemeral:
            volumeClaimTemplate:
              spec:
                accessModes: [ReadWriteOnce]
                storageClassName: {{ quote $tier.storageClass }}
                resources: {requests: {storage: {{ $tier.size }}}}
        {{- else if $tier.size }}
        - {name: tier, emptyDir: {sizeLimit: {{ $tier.size }}}}
        {{- end }}
  {{- if $layout.memcached }}
        - {name: state, emptyDir: {}}
  volumeClaimTemplates: []
  {{- else }}
  volumeClaimTemplates: # the member's identity and votes, and a node's snapshots
    {{- include "grapevine.claim" $claim | nindent 4 }}
  {{- end }}
{{- end }}
