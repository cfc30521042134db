{{/* Names and labels. Templates that need more than the root context take a list that begins with it. */}}

{{- define "millrace.name" -}}
{{ ternary .Release.Name (print .Release.Name "-millrace") (contains "millrace" .Release.Name) | trunc 40 | trimSuffix "-" }}
{{- end }}

{{/* The name of what belongs to no namespace: directories of hosts, and objects of the whole cluster. */}}
{{- define "millrace.globalName" -}}
{{ include "millrace.name" . }}.{{ .Release.Namespace }}
{{- end }}

{{/* (list $ COMPONENT) */}}
{{- define "millrace.labels" -}}
app.kubernetes.io/name: millrace
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* (list $ COMPONENT). It ends within the labels, so that more can follow. */}}
{{- define "millrace.metadata" -}}
name: {{ include "millrace.name" (first .) }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "millrace.labels" . | nindent 2 }}
{{- end }}

{{/* The protocol number of the program that this chart is for. */}}
{{- define "millrace.protocol" }}8{{ end }}

{{- define "millrace.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "millrace.masters" -}}
{{- range $i := until (int .Values.master.replicas) -}}
{{ if $i }},{{ end }}{{ include "millrace.name" $ }}-master-{{ $i }}.{{ include "millrace.domain" $ }}:7760
{{- end }}
{{- end }}

{{/* The mode of security; empty if it is off. YAML reads a bare off as false. */}}
{{- define "millrace.security" -}}
{{- with .Values.security }}
{{- if and .secret .certManager.enabled }}{{ fail "set security.secret or security.certManager.enabled, not both" }}{{ end }}
{{- if not (has .mode (list "off" false)) }}{{ .mode | default "required" }}{{ end }}
{{- end }}
{{- end }}

{{/* A value as text. Helm would print a million as 1e+06. */}}
{{- define "millrace.text" -}}
{{ ternary . (toJson .) (kindIs "string" .) }}
{{- end }}
