{{- if and .Values.security.certManager.enabled (include "millrace.security" .) }}
{{- $name := include "millrace.name" . }}
{{- $issuer := .Values.security.certManager.issuerRef }}
{{- if not $issuer }}
{{- $issuer = dict "kind" "Issuer" "name" (print $name "-ca") }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- include "millrace.metadata" (list $ "self-signed") | nindent 2 }}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "millrace.metadata" (list $ "ca") | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $name }}-ca
  secretName: {{ $name }}-ca
  duration: 87600h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- include "millrace.metadata" (list $ "ca") | nindent 2 }}
spec: {ca: {secretName: {{ $name }}-ca}}
{{- end }}
{{- range list "master" "worker" "gateway" "client" "admin" "metrics" }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "millrace.metadata" (list $ .) | nindent 2 }}
spec:
  secretName: {{ $name }}-{{ . }}-tls
  issuerRef: {{ toJson $issuer }}
  commonName: {{ $name }}-{{ . }}
  uris: ["spiffe://{{ include "millrace.globalName" $ }}/millrace/{{ ternary "client/metrics" (print . "/millrace") (eq . "metrics") }}"]
  dnsNames:
    - localhost
    - {{ $name }}-{{ . }}.{{ $.Release.Namespace }}
    - {{ $name }}-{{ . }}.{{ include "millrace.domain" $ }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  renewBefore: 1080h # 45 of its 90 days, since Millrace warns during the last 30
{{- end }}
{{- end }}
