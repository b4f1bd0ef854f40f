{{- /*
A single `hay server` reads its key and token from its data directory. Before the first start, this puts the
Secret's key and the token derived from it there, so that the Secret and the backup job work as in a cluster.
The `format` file comes last, and marks the directory as one whose first start has not completed.
Later starts take over a rotated key, provided that it keeps all seeds of the stored one.
*/}}
{{- define "_haystore.seedScript" -}}
set -e
umask 077
{{- if .Values.server.storage.existingClaim }}
{{- /* To apply fsGroup, the kubelet opens a claim's files to that group, and `hay` refuses such credentials. */}}
for file in /data/cluster.key /data/credentials.toml; do if [ -O "$file" ]; then chmod 600 "$file"; fi; done
{{- end }}
if [ -e /data/format ]; then
  if ! grep -q '^haystore-cluster-key 2' /cluster-key/cluster.key; then exit 0; fi
  if [ "$(cat /cluster-key/cluster.key)" = "$(cat /data/cluster.key)" ]; then exit 0; fi
  hay cluster first-token /cluster-key/cluster.key >/dev/null
  if [ "$(grep -oE '[0-9a-f]{64}' /cluster-key/cluster.key | grep -vFf - /data/cluster.key | grep -cE '[0-9a-f]{64}')" != 0 ]; then
    echo 'the Secret lacks a cluster key that this store has; install the file of the latest rotation' >&2
    exit 1
  fi
  cat /cluster-key/cluster.key >/data/cluster.key.new
  sync /data/cluster.key.new
  exec mv /data/cluster.key.new /data/cluster.key
fi
token=$(hay cluster first-token /cluster-key/cluster.key)
printf 'server = "http://127.0.0.1:8080"\ntoken = "%s"\n' "$token" >/data/credentials.toml
cat /cluster-key/cluster.key >/data/cluster.key
echo '1 starting' >/data/format.new
sync /data/credentials.toml /data/cluster.key /data/format.new /data
mv /data/format.new /data/format
{{- end }}

{{/* Makes the container one machine of a cluster. Takes (list $ CONTAINER), as in _container.tpl. */}}
{{- define "_haystore.withPeers" -}}
{{- $root := first . }}
{{- $c := last . }}
{{- $peers := include "_haystore.addresses" (list "server" (include "_haystore.voters" $root) 7001) }}
{{- include "_haystore.setEnvFromPod" (list $c "POD" "metadata.name") }}
{{- include "_haystore.setEnvFromPod" (list $c "NODE" "spec.nodeName") }}
{{- include "_haystore.setEnvFromPod" (list $c "ZONE" "metadata.labels['topology.kubernetes.io/zone']") }}
{{- include "_haystore.add" (list $c "command" (print "--peers=" $peers) "--advertise=$(POD).server:7001" "--host=$(NODE)" (print "--replicas=" $root.Values.replicas)) }}
{{- with $root.Values.replicasMin }}{{ include "_haystore.add" (list $c "command" (print "--replicas-min=" .)) }}{{ end }}
{{- include "_haystore.withClusterAccess" . }}
{{- /* `hay server` derives these ports from that of --advertise. */}}
{{- $ports := dict "master" 7001 "hot" 7002 "filer" 7003 }}
{{- range $tier, $port := dict "hot" 7002 "warm" 7004 }}
{{- range $position, $name := include "_haystore.tierDisks" (list $root $tier) | fromJsonArray }}
{{- $_ := set $ports $name (add $port (mul 200 $position)) }}
{{- end }}
{{- end }}
{{- if $root.Values.tiers.cold.url }}{{ $_ := set $ports "cold" 7005 }}{{ end }}
{{- if include "_haystore.erasure" $root }}{{ $_ := set $ports "coded" 7006 }}{{ end }}
{{- range $name, $port := $ports }}
{{- include "_haystore.add" (list $c "ports" (dict "name" (print "grpc-" $name) "containerPort" $port)) }}
{{- end }}
{{- end }}

{{- if ne .Values.mode "cluster" }}
{{- $hasPeers := eq .Values.mode "machines" }}
{{- /* A machine passes this probe only once its members and replicas have caught up, which paces a rollout. */}}
{{- $c := dict "role" "server" "readiness" ($hasPeers | ternary "/readyz?for=traffic" "/healthz") }}
{{- if $hasPeers }}
{{- $script := `exec "$@" ${ZONE:+"--zone=$ZONE"}` }}
{{- if or (.Values.server.zones).readNodeLabels (.Values.server.zones).nodes }}
{{- $script = print `[ -n "$ZONE" ] || ZONE=$(cat "/zones/$NODE") || echo "the zone of node $NODE is unknown; add it to server.zones.nodes or run helm upgrade, and restart this pod" >&2; ` $script }}
{{- include "_haystore.zones" (list . "server" $c) }}
{{ end }}
{{- include "_haystore.add" (list $c "command" "sh" "-c" $script "sh") }}
{{- end }}
{{- include "_haystore.add" (list $c "command" "hay" "server" "--dir=/data" (include "_haystore.listen" (list . "http" 8080)) (include "_haystore.listen" (list . "operations" 7100))) }}
{{- include "_haystore.add" (list $c "ports" (dict "name" "http" "containerPort" 8080) (dict "name" "operations" "containerPort" 7100)) }}
{{- include "_haystore.withHttps" (list . $c) }}
{{- include "_haystore.withCors" (list . $c) }}
{{- include "_haystore.withProxies" (list . $c) }}
{{- include "_haystore.withS3" (list . $c) }}
{{- include "_haystore.withOidc" (list . $c) }}
{{- include "_haystore.withMasterKey" (list . $c) }}
{{- include "_haystore.withTiers" (list . $c) }}
{{- include "_haystore.withTierPeriods" (list . $c) }}
{{- if $hasPeers }}
{{- include "_haystore.withPeers" (list . $c) }}
{{- else if and .Values.server.volumeReplicas (gt (int (.Values.tiers.hot).disks) 1) }}
{{- include "_haystore.add" (list $c "command" (print "--replicas=" .Values.server.volumeReplicas)) }}
{{- end }}
{{- include "_haystore.withPostgresql" (list . $c) }}
{{- /* For `hay` under `kubectl exec`. */}}
{{- include "_haystore.setEnv" (list $c "HAY_CREDENTIALS" "/data/credentials.toml") }}
{{- if .Values.gateway.tls.secretName }}{{ include "_haystore.setEnv" (list $c "HAY_SERVER" (include "_haystore.url" .)) }}{{ end }}
{{- include "_haystore.withGatewayCa" (list . $c) }}
{{- $guard := "if [ -e /data/filer ]; then exit 0; fi" }}
{{- if $hasPeers }}
{{- $guard = include "_haystore.restoreGuard" (list "server" (include "_haystore.voters" .) "offsite.restore.from") }}
{{- else }}
{{- $init := dict "name" "seed" "command" (list "sh" "-c" (include "_haystore.seedScript" .)) }}
{{- include "_haystore.withKey" (list . $init) }}
{{- include "_haystore.add" (list $init "mounts" (dict "name" "data" "mountPath" "/data")) }}
{{- include "_haystore.add" (list $c "init" $init) }}
{{- end }}
{{- include "_haystore.withOffsite" (list . .Values.server $guard $c) }}
{{- include "_haystore.statefulSet" (list . .Values.server $c) }}
{{- end }}
