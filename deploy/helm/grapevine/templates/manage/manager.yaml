{{- if eq .Values.architecture "manage" }}
{{- $object := dict "root" . "suffix" "-manage" "component" "manage" }}
{{- $selector := include "grapevine.selector" (list . "manage") }}
# The endpoint for `aws --endpoint-url`.
apiVersion: v1
kind: Service
{{ include "grapevine.metadata" (merge (dict "annotations" .Values.service.annotations) $object) }}
spec:
  clusterIP: None
  selector: {{- $selector | nindent 4 }}
  ports:
    - {name: api, port: 4566}
---
# Exactly one pod: its volume holds the desired state and the snapshots.
apiVersion: apps/v1
kind: StatefulSet
{{- $claim := list . "data" nil (include "grapevine.volumeSize" .) }}
{{ include "grapevine.metadata" (merge (dict "annotations" (include "grapevine.claimRecord" $claim | fromYaml)) $object) }}
spec:
  serviceName: {{ include "grapevine.fullname" . }}-manage
  replicas: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "grapevine.podLabels" (list . "manage") | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "grapevine.account" . }}
      terminationGracePeriodSeconds: 10 # clusters keep running without the manager
      {{- include "grapevine.podSettings" . | nindent 6 }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: manage
          {{- include "grapevine.containerSettings" . | nindent 10 }}
          command: [grapevine, manage]
          args:
            - --kubernetes
            - --host=* # IPv4 and IPv6
            - --dir=/data/managed
            - --credentials=/etc/grapevine/credentials
            {{- if ne .Values.clusterDomain "cluster.local" }}
            - --cluster-domain={{ .Values.clusterDomain }}
            {{- end }}
            {{- with .Values.persistence.storageClass | default .Values.global.defaultStorageClass }}
            - --storage-class={{ . }}
            {{- end }}
            {{- if or .Values.s3.endpoint .Values.s3.region .Values.s3.existingSecret }}
            - --s3
            {{- end }}
            {{- with .Values.manage.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.s3.existingSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          {{- with concat (include "grapevine.s3Env" . | fromYamlArray) .Values.extraEnv }}
          env: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: api, containerPort: 4566}
          startupProbe:
            tcpSocket: {port: api}
            periodSeconds: 1
            failureThreshold: 3600 # a restart makes a slow start no faster
          readinessProbe:
            tcpSocket: {port: api}
            periodSeconds: 5
          resources: {{- toYaml .Values.manage.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: credentials, mountPath: /etc/grapevine, readOnly: true}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: credentials
          secret:
            secretName: {{ .Values.manage.existingSecret }}
            defaultMode: 0440
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates: # as large as all snapshots together
    {{- include "grapevine.claim" $claim | nindent 4 }}
{{- end }}
