{{- $layout := include "grapevine.layout" . | fromYaml }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) (not (include "grapevine.keysForJob" . | fromYaml).tls) }}
{{- $name := include "grapevine.fullname" . }}
{{- $space := .Release.Namespace }}
{{- $names := include "grapevine.dnsNames" . | splitList "," | toJson | fromJsonArray }}{{/* genSignedCert takes no list of the type that splitList gives */}}
{{- if .Values.tls.certManager.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "grapevine.metadata" (dict "root" .) }}
spec:
  secretName: {{ $name }}-tls
  commonName: {{ $name }}-{{ (first $layout.services).name }}
  dnsNames: {{- toYaml $names | nindent 4 }}
  usages: [digital signature, key encipherment, server auth, client auth]
  issuerRef: {{- toYaml .Values.tls.certManager.issuerRef | nindent 4 }}
{{- else }}
{{- /* An upgrade or a reinstall keeps the CA, and issues a new certificate only for new names. Pods do not mount the CA's key. */}}
{{- $installed := lookup "v1" "Secret" $space (print $name "-tls") }}
{{- $data := $installed.data | default dict }}
{{- $covered := join "," $names }}
{{- if ne $covered (dig "metadata" "annotations" "grapevine/dns-names" "" $installed) }}
{{- $ca := "" }}
{{- if hasKey $data "ca.key" }}
{{- $ca = buildCustomCert (get $data "ca.crt") (get $data "ca.key") }}
{{- else }}
{{- $ca = genCA (print $name " CA") 3650 }}
{{- end }}
{{- $issued := genSignedCert $name nil $names 3650 $ca }}
{{- $data = dict "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key) "tls.crt" (b64enc $issued.Cert) "tls.key" (b64enc $issued.Key) }}
{{- end }}
apiVersion: v1
kind: Secret
{{- /* The clients that trust the CA outlive an uninstallation. */}}
{{ include "grapevine.metadata" (dict "root" . "suffix" "-tls" "annotations" (dict "grapevine/dns-names" $covered "helm.sh/resource-policy" "keep")) }}
type: kubernetes.io/tls
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
