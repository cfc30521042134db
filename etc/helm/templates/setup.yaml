{{- /* (list $ NAME ARGS): one command. The image has no shell that could run several. */}}
{{- define "millrace.step" -}}
- name: {{ index . 1 }}
  args: {{ toJson (last .) }}
  {{- include "millrace.container" (list (first .) (pick (first .).Values.controller "resources")) | nindent 2 }}
  volumeMounts: {{- include "millrace.mounts" (first .) | nindent 4 }}
{{- end }}
# Binds the under-stores and makes the grants. If it fails, it stays, with its logs.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "millrace.metadata" (list $ "setup") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  ttlSecondsAfterFinished: 86400
  template:
    {{- include "millrace.pod" (list $ "setup" (pick .Values.master "nodeSelector" "tolerations")) | nindent 4 }}
      restartPolicy: Never
      initContainers:
        {{- include "millrace.step" (list $ "wait" (list "status" "--wait=10m")) | nindent 8 }}
        {{- if include "millrace.security" . }}
        {{- range $i, $_ := prepend .Values.security.grants (dict "name" "millrace" "level" "write" "path" "/") }}
        {{- include "millrace.step" (list $ (print "grant-" $i) (list "access" "grant" .name .level .path)) | nindent 8 }}
        {{- end }}
        {{- end }}
        {{- range $name, $command := (include "millrace.underStores" . | fromJson).commands }}
        {{- include "millrace.step" (list $ (print "bind-" $name) $command) | nindent 8 }}
        {{- end }}
      containers: {{- include "millrace.step" (list $ "status" (list "status")) | nindent 8 }}
      volumes: {{- include "millrace.volumes" (list $ "admin") | nindent 8 }}
