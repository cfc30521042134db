{{- $v := .Values.monitoring }}
{{- $name := include "millrace.name" . }}
{{- if $v.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "millrace.metadata" (list $ "metrics") | nindent 2 }}
    {{- with $v.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "millrace.labels" (list $ "pods") | nindent 6 }}
  endpoints:
    - port: http
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: node}
      {{- if include "millrace.security" . }}
      {{- $file := ternary "tls" "client" (empty .Values.security.secret) }}
      scheme: https
      tlsConfig:
        serverName: localhost # which the certificates of all roles have
        ca: {secret: {name: {{ $name }}-metrics-tls, key: ca.crt}}
        cert: {secret: {name: {{ $name }}-metrics-tls, key: {{ $file }}.crt}}
        keySecret: {name: {{ $name }}-metrics-tls, key: {{ $file }}.key}
      {{- end }}
{{- end }}
{{- if $v.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "millrace.metadata" (list $ "alerts") | nindent 2 }}
    {{- with $v.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "files/alerts.yml" | required "files/alerts.yml is missing" | nindent 2 }}
{{- end }}
{{- if $v.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "millrace.metadata" (list $ "dashboard") | nindent 2 }}
    {{- with $v.dashboardLabels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  millrace.json: | {{- .Files.Get "files/dashboard.json" | required "files/dashboard.json is missing" | nindent 4 }}
{{- end }}
