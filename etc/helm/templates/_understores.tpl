{{/*
What the under-stores need, as JSON: env, mounts and volumes of masters and workers, the
roots below which these may open files, and for each under-store the command that binds it.
*/}}
{{- define "millrace.underStores" -}}
{{- $env := list }}{{ $mounts := list }}{{ $volumes := list }}{{ $roots := list "/etc/millrace/ufs" }}{{ $commands := dict }}
{{- range $name, $store := .Values.underStores }}
  {{- $command := list "ufs" "apply" (.path | default (print "/" $name)) .uri }}
  {{- range $option, $value := .options }}
    {{- $command = append $command (print $option "=" (include "millrace.text" $value)) }}
  {{- end }}
  {{- if and (eq .uri "native:") (not (.options | default dict).copies) }}
    {{- fail (printf "underStores.%s: native: needs options.copies (1, 2 or 3), since the default would count only the workers that have started" $name) }}
  {{- end }}
  {{- if and (eq ((.options | default dict).write | toString) "back") (not .options.copies) }}
    {{- fail (printf "underStores.%s: write: back needs options.copies (1, 2 or 3), since the default would count only the workers that have started" $name) }}
  {{- end }}
  {{- if .secret }}
    {{- $dir := print "/etc/millrace/ufs/" $name }}
    {{- $mounts = append $mounts (dict "name" (print "secret-" $name) "mountPath" $dir "readOnly" true) }}
    {{- $volumes = append $volumes (dict "name" (print "secret-" $name) "secret" (dict "secretName" .secret "defaultMode" 0400)) }}
    {{- range $option, $key := .secretKeys | default (dict "access_key_env" "AWS_ACCESS_KEY_ID" "secret_key_env" "AWS_SECRET_ACCESS_KEY") }}
      {{- $value := print $dir "/" $key | clean }}
      {{- if hasSuffix "_env" $option }}
        {{- $value = print "UFS_" $name "_" (trimSuffix "_env" $option) | replace "-" "_" | upper }}
        {{- $env = append $env (dict "name" $value "valueFrom" (dict "secretKeyRef" (dict "name" $store.secret "key" $key))) }}
      {{- end }}
      {{- $command = append $command (print $option "=" $value) }}
    {{- end }}
  {{- end }}
  {{- if eq (hasPrefix "file://" .uri) (empty .volume) }}
    {{- fail (printf "underStores.%s: a file:// URI needs a volume, and no other takes one" $name) }}
  {{- else if .volume }}
    {{- $roots = append $roots (trimPrefix "file://" .uri) }}
    {{- $mounts = append $mounts (dict "name" (print "store-" $name) "mountPath" (last $roots)) }}
    {{- $volumes = append $volumes (merge (dict "name" (print "store-" $name)) .volume) }}
  {{- end }}
  {{- $_ := set $commands $name $command }}
{{- end }}
{{- dict "env" $env "mounts" $mounts "volumes" $volumes "roots" $roots "commands" $commands | toJson }}
{{- end }}
