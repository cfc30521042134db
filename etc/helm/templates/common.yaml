apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "millrace.metadata" (list $ "server") | nindent 2 }}
  annotations: {{ toJson .Values.serviceAccount.annotations }}
---
# All pods of the release, for the StatefulSets and for Prometheus.
apiVersion: v1
kind: Service
metadata: {{- include "millrace.metadata" (list $ "pods") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: millrace, app.kubernetes.io/instance: {{ quote .Release.Name }}}
  ports: [{name: http, port: 80, targetPort: http}]
{{- if not .Values.priority.className }}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: {{ include "millrace.globalName" . }}}
value: {{ int .Values.priority.value }}
description: Millrace, on which the pods that read from it depend.
{{- end }}
{{- $classes := list .Values.master.priorityClassName .Values.worker.priorityClassName }}
{{- if .Values.gateway.enabled }}{{ $classes = append $classes .Values.gateway.priorityClassName }}{{ end }}
{{- if and (not .Values.priority.className) (ne (len (compact $classes)) (len $classes)) }}{{ $classes = append $classes "system-node-critical" }}{{ end }}
{{- if .Values.csi.enabled }}{{ $classes = append $classes .Values.node.priorityClassName }}{{ end }}
{{- if has "system-node-critical" $classes }}
---
# Some clusters admit critical pods only to a namespace that has a quota for them.
apiVersion: v1
kind: ResourceQuota
metadata: {{- include "millrace.metadata" (list $ "critical") | nindent 2 }}
spec:
  hard: {pods: "1000000"}
  scopeSelector:
    matchExpressions: [{scopeName: PriorityClass, operator: In, values: [system-node-critical]}]
{{- end }}
