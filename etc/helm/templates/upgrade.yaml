{{- /* Refuses upgrades that would cut pods off, or leave them too much. */ -}}

{{- /* Earlier charts have no certs, and --reuse-values keeps their defaults. */ -}}
{{- $mode := include "millrace.security" . | default "off" -}}
{{- if and (not (hasKey .Values "certs")) (ne $mode "off") (has "/" (.Values.csi.inline.paths | default list)) -}}
{{- fail "--reuse-values keeps the earlier default of csi.inline.paths, which gives all files to every pod. Use --reset-then-reuse-values, and set csi.grants" -}}
{{- end -}}

{{- /*
An upgrade leaves the mounters and gateways running, so they must be able to talk to the new masters.
Without a cluster, as in `helm template`, lookup finds nothing.
*/ -}}
{{- $protocol := include "millrace.protocol" . -}}
{{- $selector := print "app.kubernetes.io/name=millrace,app.kubernetes.io/instance=" .Release.Name -}}
{{- $stop := printf "Stop the pods that use volumes, run `kubectl -n %s delete daemonsets,statefulsets,deployments -l %s --cascade=foreground`, and upgrade again. Data and caches are kept." .Release.Namespace $selector -}}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items -}}
  {{- $labels := .metadata.labels | default dict -}}
  {{- $ours := and (eq (get $labels "app.kubernetes.io/name") "millrace") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) -}}
  {{- if and $ours (not (has (dig "status" "phase" "" .) (list "Succeeded" "Failed"))) -}}
    {{- $theirProtocol := get $labels "millrace/protocol" | default "1" -}}
    {{- $theirMode := "off" -}}
    {{- range .spec.containers }}{{ range .env }}{{ if eq .name "MILLRACE_SECURITY_MODE" }}{{ $theirMode = .value }}{{ end }}{{ end }}{{ end -}}
    {{- $closes := and (eq $theirMode "off") (eq $mode "required") -}}
    {{- $ways := ternary " This release is open to every pod, and the upgrade closes it: give namespaces their paths by csi.grants, or keep it open with security.mode=off and csi.inline.paths={/}." "" $closes -}}
    {{- if ne $theirProtocol $protocol -}}
      {{- fail (printf "pod %s speaks protocol %s, and this chart protocol %s. %s%s" .metadata.name $theirProtocol $protocol $stop $ways) -}}
    {{- else if or $closes (and (eq $theirMode "required") (eq $mode "off")) -}}
      {{- fail (printf "pod %s has security.mode %s, and could not talk to pods with %s. First upgrade with security.mode=permissive, and restart the mounters and gateways.%s" .metadata.name $theirMode $mode $ways) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
