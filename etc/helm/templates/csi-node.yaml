{{- if .Values.csi.enabled }}
{{- $csi := .Values.csi }}
{{- $dir := print $csi.kubeletDir "/plugins/" $csi.driverName }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: {{ $csi.driverName }}}
spec:
  attachRequired: false
  podInfoOnMount: true # the pod's namespace, and whether a volume is inline
  fsGroupPolicy: None # or the kubelet would walk through the whole bucket
  volumeLifecycleModes: [Persistent, Ephemeral]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "millrace.metadata" (list $ "plugin") | nindent 2 }}
spec:
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 10%}}
  selector:
    matchLabels: {{- include "millrace.labels" (list $ "plugin") | nindent 6 }}
  template:
    {{- include "millrace.pod" (list $ "plugin" .Values.node) | nindent 4 }}
      containers:
        - name: plugin
          args:
            - csi
            - --driver-name={{ $csi.driverName }}
            - --node=$(MILLRACE_CLUSTER_HOST_ID)
            - --socket={{ $dir }}/csi.sock
            - --registration-socket=/registry/{{ $csi.driverName }}.sock
            - --mounter-socket=/run/millrace/mounter/mounter.sock
            - --http-listen=:7782
            - --inline-writable={{ $csi.inline.writable }}
            {{- range $csi.inline.paths }}
            - {{ print "--inline-path=" . | quote }}
            {{- end }}
            {{- range $csi.grants }}
            - {{ print "--grant=" (include "millrace.text" .namespace) ":" .level ":" .path | quote }}
            {{- end }}
          {{- include "millrace.container" (list $ .Values.node) | nindent 10 }}
          {{- include "millrace.probes" 7782 | nindent 10 }}
          volumeMounts:
            {{- include "millrace.mounts" . | nindent 12 }}
            - {name: plugin, mountPath: {{ quote $dir }}}
            - {name: registry, mountPath: /registry}
            - {name: mounter, mountPath: /run/millrace/mounter}
      volumes:
        {{- include "millrace.volumes" (list $ "client") | nindent 8 }}
        - {name: plugin, hostPath: {path: {{ quote $dir }}, type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: "{{ $csi.kubeletDir }}/plugins_registry", type: Directory}}
        {{- include "millrace.hostDir" (list $ "mounter" "/run/millrace" "mounter") | nindent 8 }}
{{- end }}
