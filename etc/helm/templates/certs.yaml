{{- if and (include "millrace.security" .) (not .Values.security.secret) (not .Values.security.certManager.enabled) }}
{{- $name := include "millrace.name" . }}
# Makes and renews the certificates. Other pods wait for their Secrets.
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "millrace.metadata" (list $ "certs") | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate} # two would each make an authority
  selector:
    matchLabels: {{- include "millrace.labels" (list $ "certs") | nindent 6 }}
  template:
    {{- $v := merge (deepCopy (.Values.certs | default dict)) (pick .Values.master "nodeSelector" "tolerations") }}
    {{- include "millrace.pod" (list $ "certs" $v) | nindent 4 }}
      serviceAccountName: {{ $name }}-certs
      containers:
        - name: certs
          args: [csi, certs, {{ quote $name }}, {{ quote .Release.Namespace }}, --cluster-domain={{ .Values.clusterDomain }}]
          {{- include "millrace.container" (list $ $v) | nindent 10 }}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {medium: Memory}}] # keys pass through it
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "millrace.metadata" (list $ "certs") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "millrace.metadata" (list $ "certs") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, patch]
    resourceNames:
      - {{ $name }}-authority
      {{- range list "master" "worker" "gateway" "client" "admin" "metrics" }}
      - {{ $name }}-{{ . }}-tls
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "millrace.metadata" (list $ "certs") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-certs}
subjects: [{kind: ServiceAccount, name: {{ $name }}-certs, namespace: {{ quote .Release.Namespace }}}]
{{- end }}
