{{- if and .Values.csi.enabled .Values.csi.storageClasses }}
{{- $name := print (include "millrace.name" .) "-controller" }}
{{- $global := include "millrace.globalName" . }}
{{- $v := .Values.controller }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "millrace.metadata" (list $ "controller") | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{- include "millrace.labels" (list $ "controller") | nindent 6 }}
  template:
    {{- include "millrace.pod" (list $ "controller" $v) | nindent 4 }}
      serviceAccountName: {{ $name }}
      containers:
        - name: controller
          args:
            - csi
            - --controller
            - --driver-name={{ .Values.csi.driverName }}
            - --socket=/csi/csi.sock
            - --http-listen=:7782
          {{- include "millrace.container" (list $ $v) | nindent 10 }}
          {{- include "millrace.probes" 7782 | nindent 10 }}
          volumeMounts:
            {{- include "millrace.mounts" . | nindent 12 }}
            - {name: socket, mountPath: /csi}
        - name: provisioner
          image: {{ $v.provisionerImage }}
          args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=5m]
          securityContext: {{ toJson .Values.securityContext }}
          resources: {{ toJson $v.resources }}
          volumeMounts: [{name: socket, mountPath: /csi}]
      volumes:
        {{- include "millrace.volumes" (list $ "client") | nindent 8 }}
        - {name: socket, emptyDir: {}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "millrace.metadata" (list $ "controller") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $global }}}
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
  - {apiGroups: [""], resources: [events], verbs: [list, watch, create, update, patch]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses, csinodes], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $global }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $global }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "millrace.metadata" (list $ "controller") | nindent 2 }}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, list, watch, create, update, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "millrace.metadata" (list $ "controller") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}]
{{- range $class, $_ := .Values.csi.storageClasses }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: {{ quote $class }}}
provisioner: {{ $.Values.csi.driverName }}
parameters: {path: {{ quote .path }}, shared: {{ .shared | default false | quote }}}
reclaimPolicy: {{ .reclaimPolicy | default (ternary "Retain" "Delete" (empty .shared)) }}
mountOptions: {{ .mountOptions | default list | toJson }}
{{- end }}
{{- end }}
