{{- define "millrace.masterConfig" -}}
[security]
local_roots = {{ (include "millrace.underStores" . | fromJson).roots | toJson }}

[master]
data_dir = "/var/lib/millrace/master"
listen = ":7760"
raft_listen = ":7761"
http_listen = ":7762"
{{- range until (int (.Values.master.founders | default .Values.master.replicas)) }}

[[master.voter]]
id = "{{ include "millrace.name" $ }}-master-{{ . }}"
raft = "{{ include "millrace.name" $ }}-master-{{ . }}.{{ include "millrace.domain" $ }}:7761"
{{- end }}
{{- end }}

{{- $name := include "millrace.name" . }}
{{- $v := .Values.master }}
{{- $config := include "millrace.masterConfig" . }}
{{- $stores := include "millrace.underStores" . | fromJson }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "millrace.metadata" (list $ "master") | nindent 2 }}
data:
  millrace.toml: | {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "millrace.metadata" (list $ "master") | nindent 2 }}
spec:
  replicas: {{ $v.replicas }}
  serviceName: {{ $name }}-pods
  # The initial voters wait for each other. Upgrades still go one by one.
  podManagementPolicy: Parallel
  minReadySeconds: {{ $v.minReadySeconds }}
  selector:
    matchLabels: {{- include "millrace.labels" (list $ "master") | nindent 6 }}
  template:
    {{- include "millrace.pod" (list $ "master" $v $config) | nindent 4 }}
      serviceAccountName: {{ $name }}-server
      containers:
        - name: master
          args: [master, --config=/etc/millrace/config/millrace.toml]
          {{- include "millrace.serverContainer" (list $ $v) | nindent 10 }}
            - {name: MILLRACE_MASTER_ID, value: $(POD_NAME)}
            - {name: MILLRACE_MASTER_ADVERTISE_GRPC, value: "$(POD_NAME).{{ include "millrace.domain" . }}:7760"}
            - {name: MILLRACE_MASTER_ADVERTISE_RAFT, value: "$(POD_NAME).{{ include "millrace.domain" . }}:7761"}
            {{- with $stores.env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- include "millrace.probes" 7762 | nindent 10 }}
          volumeMounts:
            {{- include "millrace.mounts" . | nindent 12 }}
            - {name: config, mountPath: /etc/millrace/config}
            - {name: data, mountPath: /var/lib/millrace}
            {{- with $stores.mounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        {{- include "millrace.volumes" (list $ "master" "admin") | nindent 8 }}
        - {name: config, configMap: {name: {{ $name }}-master}}
        {{- with $stores.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates: {{- include "millrace.claim" (list "data" $v.storage) | nindent 4 }}
---
{{ include "millrace.budget" (list $ "master") }}
---
# Any master that is ready, for tools and the console.
apiVersion: v1
kind: Service
metadata: {{- include "millrace.metadata" (list $ "master") | nindent 2 }}
spec:
  selector: {{- include "millrace.labels" (list $ "master") | nindent 4 }}
  ports: [{name: grpc, port: 7760}, {name: http, port: 7762}]
{{- range until (int $v.replicas) }}
---
# An address that outlives the pod, so that nobody waits for DNS caches after a restart.
apiVersion: v1
kind: Service
metadata: {{- include "millrace.metadata" (list $ (print "master-" .)) | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ $name }}-master-{{ . }}}
  ports: [{name: grpc, port: 7760}, {name: raft, port: 7761}, {name: http, port: 7762}]
{{- end }}
