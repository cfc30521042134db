{{- /*
Pods of another protocol number cannot be replaced one by one, and an upgrade would leave the mounters and
gateways beside masters that refuse them. Without a cluster, as in `helm template`, lookup finds nothing.
*/ -}}
{{- $own := include "millrace.protocol" . -}}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items -}}
{{- $labels := .metadata.labels | default dict -}}
{{- $theirs := get $labels "millrace/protocol" | default "1" -}}
{{- $ours := and (eq (get $labels "app.kubernetes.io/name") "millrace") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) -}}
{{- if and $ours (ne $theirs $own) (not (has (dig "status" "phase" "" .) (list "Succeeded" "Failed"))) -}}
{{- fail (printf "pod %s speaks protocol %s, and this chart protocol %s. Stop the pods that use volumes, run `kubectl -n %s delete daemonsets,statefulsets,deployments -l app.kubernetes.io/name=millrace,app.kubernetes.io/instance=%s --cascade=foreground`, and upgrade again. Data and caches are kept" .metadata.name $theirs $own $.Release.Namespace $.Release.Name) -}}
{{- end -}}
{{- end -}}
