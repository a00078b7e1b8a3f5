{{- $meta := include "quorate.meta" . }}
{{- $pods := print "*." (include "quorate.domain" .) }}
{{- /* Clients may reach a pod or a Service by any name that a pod's search path completes. */}}
{{- $headless := include "quorate.name" . }}
{{- $all := list $headless (print $headless "-ready") }}
{{- range $host := list (print "*." $headless) $headless (print $headless "-ready") }}
{{- range list "" ".svc" (print ".svc." ($.Values.clusterDomain | default "cluster.local")) }}
{{- $all = append $all (print $host "." $.Release.Namespace .) }}
{{- end }}
{{- end }}
{{- range $use, $hosts := dict "peer" (list $pods) "client" $all }}
{{- $name := print (include "quorate.name" $) "-" $use }}
{{- if eq $.Values.tls.source "helm" }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata: {name: {{ $name }}, annotations: {{ include "quorate.keep" $ }}, {{ $meta }}}
data:
  {{- with (lookup "v1" "Secret" $.Release.Namespace $name).data }}{{ toYaml . | nindent 2 }}
  {{- else }}
  {{- include "quorate.generate" $ }}
  {{- $ca := ternary $.generated.ca (genCAWithKey (print $name "-ca") 3650 (genPrivateKey "ecdsa")) (eq $use "client") }}
  {{- $own := genSignedCertWithKey $name nil $hosts 3650 $ca (genPrivateKey "ecdsa") }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $own.Cert }}
  tls.key: {{ b64enc $own.Key }}
  {{- end }}
{{- else if eq $.Values.tls.source "cert-manager" }}
{{- $issuer := and (eq $use "client") $.Values.tls.issuerRef }}
{{- if not $issuer }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: {{ $name }}-root, {{ $meta }}}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: {{ $name }}-ca, {{ $meta }}}
spec:
  isCA: true
  commonName: {{ $name }}-ca
  secretName: {{ $name }}-ca
  duration: 87600h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-root}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: {{ $name }}-ca, {{ $meta }}}
spec: {ca: {secretName: {{ $name }}-ca}}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: {{ $name }}, {{ $meta }}}
spec:
  commonName: {{ $name }}
  secretName: {{ $name }}
  dnsNames: {{ toJson $hosts }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {{ $issuer | default (dict "name" (print $name "-ca")) | toJson }}
{{- end }}
{{- end }}
