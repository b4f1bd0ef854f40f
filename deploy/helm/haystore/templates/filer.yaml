{{- /* Restores a backup on filer-0 if its disk is empty. The arguments are the find-backup command. */}}
{{- define "haystore.restoreScript" -}}
set -e
if [ "$POD" != filer-0 ] || [ -e /data/filer ]; then exit 0; fi
rm -rf /tmp/found
"$@" --to=/tmp/found
hay filer restore --from=/tmp/found --dir=/data {{- range .restoreArgs }} '{{ replace "'" `'\''` . }}'{{ end }}
rm -r /tmp/found
{{- end }}

{{- if eq .Values.mode "cluster" }}
{{- $settings := .Values.filer }}
{{- $masters := print "--masters=" (include "haystore.masters" .) }}
{{- $c := dict "role" "filer" "readiness" "/readyz" }}
{{- include "haystore.clusterRole" (list . $c 7003) }}
{{- include "haystore.add" (list $c "command" $masters (print "--gateway=" (include "haystore.url" .))) }}
{{- if not .Values.postgresql.existingSecret }}
{{- include "haystore.add" (list $c "command" (print "--peers=" (include "haystore.filers" .))) }}
{{- end }}
{{- include "haystore.withPostgresql" (list . $c) }}
{{- /* For `hay` under `kubectl exec`. */}}
{{- include "haystore.setEnv" (list $c "HAY_CREDENTIALS" "/data/credentials.toml") }}
{{- include "haystore.withGatewayCa" (list . $c) }}
{{- if $settings.restore.enabled }}
{{- $init := dict "name" "restore" "role" "filer" }}
{{- include "haystore.add" (list $init "command" "sh" "-c" (include "haystore.restoreScript" $settings.restore) "sh" "hay" "filer" "find-backup" $masters) }}
{{- include "haystore.withClusterAccess" (list . $init) }}
{{- include "haystore.add" (concat (list $init "command") $settings.restore.findArgs) }}
{{- include "haystore.setEnvFromPod" (list $init "POD" "metadata.name") }}
{{- include "haystore.add" (list $init "mounts" (dict "name" "data" "mountPath" "/data")) }}
{{- include "haystore.mountScratch" (list $init "tmp") }}
{{- /* An encrypted backup needs the gateways' master key. */}}
{{- include "haystore.withExtras" (list .Values.gateway $init) }}
{{- $_ := set $c "init" $init }}
{{- end }}
{{- include "haystore.statefulSet" (list . $settings $c) }}
{{- end }}
