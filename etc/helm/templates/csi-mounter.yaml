{{- if .Values.csi.enabled }}
{{- $pods := print .Values.csi.kubeletDir "/pods" | quote }}
{{- $privileged := dict "privileged" true "runAsUser" 0 "runAsGroup" 0 "readOnlyRootFilesystem" true }}
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "millrace.metadata" (list $ "mounter") | nindent 2 }}
spec:
  {{- if .Values.node.liveUpgrade }}
  # The new pod is ready when it has taken all mounts over. Only then is the old one deleted.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  {{- else }}
  # The mounts of a node end with this pod, so no upgrade restarts it.
  updateStrategy: {type: OnDelete}
  {{- end }}
  selector:
    matchLabels: {{- include "millrace.labels" (list $ "mounter") | nindent 6 }}
  template:
    {{- include "millrace.pod" (list $ "mounter" .Values.node) | nindent 4 }}
      # A mount must see the programs that use it, to tell whether one was killed.
      hostPID: true
      terminationGracePeriodSeconds: 90
      containers:
        - name: mounter
          args:
            - csi
            - mounter
            - --socket=/run/millrace/mounter/mounter.sock
            - --data-dir=/var/lib/millrace
            - --http-listen=:7782
            {{- if .Values.node.liveUpgrade }}
            - --take-over
            {{- end }}
          {{- include "millrace.container" (list $ (dict "resources" .Values.node.mounterResources "env" .Values.node.env "securityContext" $privileged)) | nindent 10 }}
          {{- omit (include "millrace.probes" 7782 | fromYaml) "livenessProbe" | toYaml | nindent 10 }}
          volumeMounts:
            {{- include "millrace.mounts" . | nindent 12 }}
            - {name: pods, mountPath: {{ $pods }}, mountPropagation: Bidirectional}
            - {name: data, mountPath: /var/lib/millrace}
            - {name: mounter, mountPath: /run/millrace/mounter}
            - {name: worker, mountPath: /run/millrace/worker}
      volumes:
        {{- include "millrace.volumes" (list $ "client") | nindent 8 }}
        - {name: pods, hostPath: {path: {{ $pods }}, type: Directory}}
        {{- include "millrace.hostDir" (list $ "data" "/var/lib/millrace" "mounter") | nindent 8 }}
        {{- include "millrace.hostDir" (list $ "mounter" "/run/millrace" "mounter") | nindent 8 }}
        {{- include "millrace.hostDir" (list $ "worker" "/run/millrace" "worker") | nindent 8 }}
{{- end }}
