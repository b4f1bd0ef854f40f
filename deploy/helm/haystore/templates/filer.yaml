{{- /*
Ends a script, unless this is the role's first pod, its disk is empty and no other pod belongs to a Raft group.
Takes (list ROLE COUNT FIELD), where FIELD is the value that enables the restore.
*/}}
{{- define "haystore.restoreGuard" -}}
set -e
if [ "$POD" != {{ first . }}-0 ] || [ -e /data/filer ]; then exit 0; fi
for peer in {{ include "haystore.addresses" (append (initial .) 7100) | splitList "," | rest | join " " }}; do
  if timeout 10 bash -c 'exec 3<>"/dev/tcp/${0%:*}/${0#*:}" && printf "GET /metrics HTTP/1.0\r\n\r\n" >&3 && cat <&3' "$peer" |
    grep -q '^hay_raft_is_voter.* 1$'; then
    echo "Skipping the restore, because ${peer%:*} still has the metadata. Unset {{ last . }}."
    exit 0
  fi
done
{{- end }}

{{- /* Restores a backup. The script's arguments are the find-backup command. */}}
{{- define "haystore.restoreScript" -}}
{{ include "haystore.restoreGuard" (list "filer" .replicas "filer.restore.enabled") }}
rm -rf /tmp/found
"$@" --to=/tmp/found
hay filer restore --from=/tmp/found --dir=/data {{- range .restore.restoreArgs }} '{{ replace "'" `'\''` . }}'{{ end }}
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
{{- include "haystore.add" (list $init "command" "sh" "-c" (include "haystore.restoreScript" $settings) "sh" "hay" "filer" "find-backup" $masters) }}
{{- include "haystore.withClusterAccess" (list . $init) }}
{{- include "haystore.add" (concat (list $init "command") $settings.restore.findArgs) }}
{{- include "haystore.setEnvFromPod" (list $init "POD" "metadata.name") }}
{{- include "haystore.add" (list $init "mounts" (dict "name" "data" "mountPath" "/data")) }}
{{- include "haystore.mountScratch" (list $init "tmp") }}
{{- /* An encrypted backup needs the gateways' master key. */}}
{{- include "haystore.withExtras" (list .Values.gateway $init) }}
{{- include "haystore.add" (list $c "init" $init) }}
{{- end }}
{{- include "haystore.withOffsite" (list . $settings (include "haystore.restoreGuard" (list "filer" $settings.replicas "offsite.restore.from")) $c) }}
{{- include "haystore.statefulSet" (list . $settings $c) }}
{{- end }}
