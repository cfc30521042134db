{{/* What the pods of all components share. */}}

{{/* (list $ COMPONENT VALUES [CONFIGURATION]): the beginning of a pod template. It ends within spec. */}}
{{- define "millrace.pod" -}}
{{- $ := first . }}{{ $v := index . 2 -}}
{{- $labels := include "millrace.labels" (slice . 0 2) | fromYaml -}}
{{- /* AKS gives the account's identity only to pods with this label. */ -}}
{{- $own := dict "millrace/protocol" (include "millrace.protocol" $) -}}
{{- if and (has (index . 1) (list "master" "worker")) (hasKey ($.Values.serviceAccount.annotations | default dict) "azure.workload.identity/client-id") -}}
{{- $_ := set $own "azure.workload.identity/use" "true" -}}
{{- end -}}
{{- $annotations := deepCopy ($v.podAnnotations | default dict) -}}
{{- if eq (len .) 4 }}{{ $_ := set $annotations "checksum/config" (sha256sum (last .)) }}{{ end -}}
{{- $placement := pick $v "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" | deepCopy -}}
{{- if $v.antiAffinity }}{{ $placement = merge $placement (include "millrace.apart" (list $labels $v.antiAffinity) | fromYaml) }}{{ end -}}
metadata:
  labels: {{- merge $own $labels ($v.podLabels | default dict) | toYaml | nindent 4 }}
  annotations: {{- toYaml $annotations | nindent 4 }}
spec:
  {{- /* Links would set variables that begin with MILLRACE_. */}}
  enableServiceLinks: false
  automountServiceAccountToken: {{ has (index . 1) (list "controller" "certs") }}
  {{- $class := ternary "system-node-critical" (include "millrace.globalName" $) (has (index . 1) (list "master" "worker" "gateway")) }}
  priorityClassName: {{ coalesce $v.priorityClassName $.Values.priority.className $class }}
  imagePullSecrets: {{ toJson $.Values.image.pullSecrets }}
  {{- merge $placement (dict "nodeSelector" (dict "kubernetes.io/os" "linux")) | toYaml | nindent 2 }}
{{- end }}

{{/* (list LABELS required|preferred): pods with these labels go to different nodes and zones. */}}
{{- define "millrace.apart" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (first .)) -}}
affinity:
  podAntiAffinity:
    {{- if eq (last .) "required" }}
    requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
    {{- end }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector: {{ toJson $term.labelSelector }}
{{- end }}

{{/*
(list $ VALUES): a container of the program. It ends within env. Settings are variables where
they can be, so that a pod which an upgrade leaves running keeps those of its own version.
*/}}
{{- define "millrace.container" -}}
{{- $ := first . }}{{ $v := last . -}}
{{- with $.Values.image -}}
image: {{ required "image.repository is required: see docs/kubernetes.md" .repository }}:{{ include "millrace.text" (required "image.tag is required" .tag) }}
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ $v.securityContext | default $.Values.securityContext | toJson }}
resources: {{ toJson $v.resources }}
env:
  - {name: HOME, value: /tmp}
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  {{- /* It is also a worker's failure domain, so two workers of one node count as one. */}}
  - {name: MILLRACE_CLUSTER_HOST_ID, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
  - {name: MILLRACE_MASTERS, value: {{ include "millrace.masters" $ | quote }}}
  - {name: MILLRACE_SECURITY_MODE, value: {{ include "millrace.security" $ | default "off" | quote }}}
  {{- if include "millrace.security" $ }}
  - {name: MILLRACE_SECURITY_DIR, value: /etc/millrace/security}
  {{- end }}
  {{- range $key, $value := $.Values.config }}
  - {name: MILLRACE_{{ $key | replace "." "_" | upper }}, value: {{ include "millrace.text" $value | quote }}}
  {{- end }}
  {{- range $v.env }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* (list $ VALUES): millrace.container for masters and workers, which use the under-stores. */}}
{{- define "millrace.serverContainer" -}}
{{- $ := first . }}{{ $v := deepCopy (last .) -}}
{{- range $.Values.underStores }}
  {{- if and .volume (not $v.securityContext) }}
    {{- $needed := dict "capabilities" (dict "add" (list "CHOWN" "DAC_OVERRIDE" "FOWNER")) }}
    {{- $_ := set $v "securityContext" (mergeOverwrite $needed (deepCopy $.Values.securityContext)) }}
  {{- end }}
{{- end }}
{{- include "millrace.container" (list $ $v) }}
{{- end }}

{{/* PORT. A start may take half an hour, since a worker first reads the index of its cache. */}}
{{- define "millrace.probes" -}}
ports: [{name: http, containerPort: {{ . }}}]
startupProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 900}
readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 5, timeoutSeconds: 5}
livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 20, timeoutSeconds: 10, failureThreshold: 6}
{{- end }}

{{- define "millrace.mounts" -}}
- {name: tmp, mountPath: /tmp}
{{- if include "millrace.security" . }}
- {name: security, mountPath: /etc/millrace/security, readOnly: true}
{{- end }}
{{- end }}

{{/* (list $ ROLE...): the volumes of millrace.mounts, with the certificates of these roles alone. */}}
{{- define "millrace.volumes" -}}
{{- $ := first . }}{{ $own := $.Values.security.secret -}}
- {name: tmp, emptyDir: {}}
{{- if include "millrace.security" $ }}
- name: security
  projected:
    defaultMode: 256 # 0400
    sources:
      {{- range $i, $role := rest . }}
      - secret:
          name: {{ $own | default (print (include "millrace.name" $) "-" $role "-tls") }}
          items:
            {{- range list "crt" "key" }}
            - {key: {{ ternary "tls" $role (empty $own) }}.{{ . }}, path: {{ $role }}.{{ . }}}
            {{- end }}
            {{- if not $i }}
            - {key: ca.crt, path: ca.crt}
            {{- end }}
      {{- end }}
{{- end }}
{{- end }}

{{/* (list $ VOLUME PARENT COMPONENT): this release's directory for a component on the host. */}}
{{- define "millrace.hostDir" -}}
- name: {{ index . 1 }}
  hostPath: {path: {{ print (index . 2) "/" (include "millrace.globalName" (first .)) "/" (last .) | clean | quote }}, type: DirectoryOrCreate}
{{- end }}

{{/* (list VOLUME STORAGE) */}}
{{- define "millrace.claim" -}}
- metadata: {name: {{ first . }}}
  spec:
    accessModes: [ReadWriteOnce]
    resources: {requests: {storage: {{ (last .).size }}}}
    {{- with (last .).className }}
    storageClassName: {{ quote . }}
    {{- end }}
{{- end }}

{{/* (list $ COMPONENT) */}}
{{- define "millrace.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "millrace.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "millrace.labels" . | nindent 6 }}
{{- end }}
