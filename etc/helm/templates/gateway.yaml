{{- if .Values.gateway.enabled }}
{{- $v := .Values.gateway }}
{{- $s3 := or $v.credentialsSecret (eq (include "millrace.security" .) "required") }}
{{- $webhdfs := or $v.webhdfs (eq (include "millrace.security" .) "required") }}
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "millrace.metadata" (list $ "gateway") | nindent 2 }}
spec:
  updateStrategy: {type: {{ $v.updateStrategy }}}
  selector:
    matchLabels: {{- include "millrace.labels" (list $ "gateway") | nindent 6 }}
  template:
    {{- include "millrace.pod" (list $ "gateway" $v) | nindent 4 }}
      containers:
        - name: gateway
          args:
            - gateway
            - --http-listen=:7792
            - --unix-socket=/run/millrace/gateway/gateway.sock
            {{- if $s3 }}
            - --s3-listen=:7790
            {{- end }}
            {{- if $webhdfs }}
            - --webhdfs-listen=:7791
            {{- end }}
          {{- include "millrace.container" (list $ $v) | nindent 10 }}
            {{- if $v.credentialsSecret }}
            - {name: MILLRACE_GATEWAY_S3_CREDENTIALS_FILE, value: /etc/millrace/s3/credentials}
            {{- end }}
            {{- if and $v.webhdfs (not (hasKey (.Values.config | default dict) "gateway.webhdfs.host_names")) }}
            {{- $name := printf "%s-gateway" (include "millrace.name" $) }}
            {{- $long := printf "%s.%s" $name .Release.Namespace }}
            - {name: MILLRACE_GATEWAY_WEBHDFS_HOST_NAMES, value: "{{ $name }},{{ $long }},{{ $long }}.svc,{{ $long }}.svc.cluster.local"}
            {{- end }}
          {{- include "millrace.probes" 7792 | nindent 10 }}
          volumeMounts:
            {{- include "millrace.mounts" . | nindent 12 }}
            - {name: worker, mountPath: /run/millrace/worker}
            - {name: gateway, mountPath: /run/millrace/gateway}
            {{- if $v.credentialsSecret }}
            - {name: s3, mountPath: /etc/millrace/s3, readOnly: true}
            {{- end }}
      volumes:
        {{- include "millrace.volumes" (list $ "gateway") | nindent 8 }}
        {{- include "millrace.hostDir" (list $ "worker" "/run/millrace" "worker") | nindent 8 }}
        {{- include "millrace.hostDir" (list $ "gateway" "/run/millrace" "gateway") | nindent 8 }}
        {{- with $v.credentialsSecret }}
        - {name: s3, secret: {secretName: {{ quote . }}, defaultMode: 256}} # 0400
        {{- end }}
{{- if or $s3 $webhdfs }}
---
apiVersion: v1
kind: Service
metadata: {{- include "millrace.metadata" (list $ "gateway") | nindent 2 }}
spec:
  internalTrafficPolicy: Local
  # No pod of a node that shuts down counts as ready, and there is no other gateway to turn to.
  publishNotReadyAddresses: true
  selector: {{- include "millrace.labels" (list $ "gateway") | nindent 4 }}
  ports:
    {{- if $s3 }}
    - {name: s3, port: 7790}
    {{- end }}
    {{- if $webhdfs }}
    - {name: webhdfs, port: 7791}
    {{- end }}
{{- end }}
{{- end }}
