{{- define "millrace.workerConfig" -}}
[security]
local_roots = {{ (include "millrace.underStores" . | fromJson).roots | toJson }}

[worker]
data_dir = "/var/lib/millrace/worker"
listen = ":7770"
data_listen = ":7771"
http_listen = ":7772"
{{- range $i, $tier := .Values.worker.tiers }}

[[worker.tier]]
dir = "/var/cache/millrace/{{ $i }}/cache"
medium = "{{ .medium }}"
capacity = "{{ .size }}B"
{{- /* By default the kubelet evicts pods when less than 15 % of a node's disk are free. */}}
{{- $defaults := ternary (dict "free_share" 0.2) dict (and (ne .medium "memory") (not (empty .hostPath))) }}
{{- range $key, $value := mergeOverwrite $defaults (.options | default dict) }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- $name := include "millrace.name" . }}
{{- $stateful := eq .Values.worker.kind "StatefulSet" }}
{{- $v := ternary .Values.worker (omit .Values.worker "antiAffinity") $stateful }}
{{- $config := include "millrace.workerConfig" . }}
{{- $stores := include "millrace.underStores" . | fromJson }}
{{- if or (index (.Values.config | default dict) "worker.durable_dir") (index (.Values.config | default dict) "worker.extra_durable_dirs") }}
{{- fail "config: worker.durable_dir and extra_durable_dirs might not outlive the pod: set worker.storage instead" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "millrace.metadata" (list $ "worker") | nindent 2 }}
data:
  millrace.toml: | {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: {{ $v.kind }}
metadata: {{- include "millrace.metadata" (list $ "worker") | nindent 2 }}
spec:
  # The default strategy of both kinds restarts one worker at a time, which native files need.
  minReadySeconds: {{ $v.minReadySeconds }}
  selector:
    matchLabels: {{- include "millrace.labels" (list $ "worker") | nindent 6 }}
  template:
    {{- include "millrace.pod" (list $ "worker" $v $config) | nindent 4 }}
      serviceAccountName: {{ $name }}-server
      terminationGracePeriodSeconds: 120
      containers:
        - name: worker
          args:
            - worker
            - --config=/etc/millrace/config/millrace.toml
            - --unix-socket=/run/millrace/worker/{{ ternary "$(POD_NAME)" "worker" $stateful }}.sock
          {{- include "millrace.serverContainer" (list $ $v) | nindent 10 }}
            - {name: MILLRACE_WORKER_ADVERTISE_HOST, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            {{- with $stores.env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- include "millrace.probes" 7772 | nindent 10 }}
          volumeMounts:
            {{- include "millrace.mounts" . | nindent 12 }}
            - {name: config, mountPath: /etc/millrace/config}
            - {name: data, mountPath: /var/lib/millrace}
            - {name: worker, mountPath: /run/millrace/worker}
            {{- range $i, $tier := $v.tiers }}
            - {name: tier-{{ $i }}, mountPath: /var/cache/millrace/{{ $i }}}
            {{- end }}
            {{- with $stores.mounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        {{- include "millrace.volumes" (list $ "worker") | nindent 8 }}
        - {name: config, configMap: {name: {{ $name }}-worker}}
        {{- include "millrace.hostDir" (list $ "worker" "/run/millrace" "worker") | nindent 8 }}
        {{- if not $stateful }}
        {{- include "millrace.hostDir" (list $ "data" ($v.storage.hostPath | default "/var/lib/millrace") "worker") | nindent 8 }}
        {{- end }}
        {{- range $i, $tier := $v.tiers }}
        {{- if and (eq .medium "memory") (not .hostPath) }}
        - {name: tier-{{ $i }}, emptyDir: {medium: Memory, sizeLimit: {{ .size }}}}
        {{- else if ne $stateful (empty .hostPath) }}
        {{- fail (printf "worker.tiers[%d]: a disk needs a hostPath in a DaemonSet, and takes none in a StatefulSet" $i) }}
        {{- else if .hostPath }}
        {{- include "millrace.hostDir" (list $ (print "tier-" $i) .hostPath .medium) | nindent 8 }}
        {{- end }}
        {{- end }}
        {{- with $stores.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- if $stateful }}
  replicas: {{ $v.replicas }}
  serviceName: {{ $name }}-pods
  podManagementPolicy: Parallel
  volumeClaimTemplates:
    {{- include "millrace.claim" (list "data" $v.storage) | nindent 4 }}
    {{- range $i, $tier := $v.tiers }}
    {{- if ne .medium "memory" }}{{ include "millrace.claim" (list (print "tier-" $i) .) | nindent 4 }}{{ end }}
    {{- end }}
---
{{ include "millrace.budget" (list $ "worker") }}
{{- end }}
