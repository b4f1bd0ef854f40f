{{/*
These templates add one feature each to a container that is being built. Each takes (list $ CONTAINER), where
CONTAINER is a dict with the role and the lists command, env, envFrom, mounts and volumes. They print nothing.
*/}}

{{/* Appends to one of the lists. Takes (list CONTAINER LIST ITEM…). */}}
{{- define "_haystore.add" -}}
{{- $container := first . }}
{{- $_ := set $container (index . 1) (concat (get $container (index . 1) | default list) (rest (rest .))) }}
{{- end }}

{{/* Mounts a Secret at /NAME. Takes (list CONTAINER NAME SECRET ENTRY…). */}}
{{- define "_haystore.mountSecret" -}}
{{- $name := index . 1 }}
{{- $items := list }}
{{- range slice . 3 }}{{ $items = append $items (dict "key" . "path" .) }}{{ end }}
{{- include "_haystore.add" (list (first .) "mounts" (dict "name" $name "mountPath" (print "/" $name) "readOnly" true)) }}
{{- include "_haystore.add" (list (first .) "volumes" (dict "name" $name "secret" (dict "secretName" (index . 2) "defaultMode" 0440 "items" $items))) }}
{{- end }}

{{/* Mounts an empty directory at /NAME. Takes (list CONTAINER NAME). */}}
{{- define "_haystore.mountScratch" -}}
{{- include "_haystore.add" (list (first .) "mounts" (dict "name" (last .) "mountPath" (print "/" (last .)))) }}
{{- include "_haystore.add" (list (first .) "volumes" (dict "name" (last .) "emptyDir" dict)) }}
{{- end }}

{{/* Sets a variable. Takes (list CONTAINER NAME VALUE). */}}
{{- define "_haystore.setEnv" -}}
{{- include "_haystore.add" (list (first .) "env" (dict "name" (index . 1) "value" (last .))) }}
{{- end }}

{{/* Sets a variable from a field of the pod. Takes (list CONTAINER NAME PATH). */}}
{{- define "_haystore.setEnvFromPod" -}}
{{- include "_haystore.add" (list (first .) "env" (dict "name" (index . 1) "valueFrom" (dict "fieldRef" (dict "fieldPath" (last .))))) }}
{{- end }}

{{- define "_haystore.withKey" -}}
{{- include "_haystore.mountSecret" (list (last .) "cluster-key" ((first .).Values.clusterKey.existingSecret | default "cluster-key") "cluster.key") }}
{{- end }}

{{/* The cluster key and internal TLS. */}}
{{- define "_haystore.withClusterAccess" -}}
{{- $root := first . }}
{{- $c := last . }}
{{- $mode := $root.Values.internalTls.mode }}
{{- include "_haystore.withKey" . }}
{{- include "_haystore.add" (list $c "command" "--cluster-key=/cluster-key/cluster.key") }}
{{- /* `auto` is the default. Without the flag, HAY_INTERNAL_TLS can switch a cluster that Helm does not manage. */}}
{{- if ne $mode "auto" }}{{ include "_haystore.add" (list $c "command" (print "--internal-tls=" $mode)) }}{{ end }}
{{- if ne $mode "required" }}
{{- include "_haystore.add" (list $c "command" "--insecure-no-tls") }}
{{- end }}
{{- with include "_haystore.tlsSecretPrefix" $root }}
{{- $bundle := $root.Values.internalTls.trustBundle | default dict }}
{{- if $bundle.name }}
{{- $own := dict "name" (print . "-" $c.role) "items" (list (dict "key" "tls.crt" "path" "tls.crt") (dict "key" "tls.key" "path" "tls.key")) }}
{{- $trusted := dict "name" $bundle.name "items" (list (dict "key" ($bundle.key | default "ca.crt") "path" "ca.crt")) }}
{{- $sources := list (dict "secret" $own) (dict ($bundle.kind | default "ConfigMap" | untitle) $trusted) }}
{{- include "_haystore.add" (list $c "mounts" (dict "name" "internal-tls" "mountPath" "/internal-tls" "readOnly" true)) }}
{{- include "_haystore.add" (list $c "volumes" (dict "name" "internal-tls" "projected" (dict "defaultMode" 0440 "sources" $sources))) }}
{{- else }}
{{- include "_haystore.mountSecret" (list $c "internal-tls" (print . "-" $c.role) "ca.crt" "tls.crt" "tls.key") }}
{{- end }}
{{- $step := int $root.Values.internalTls.caMigrationStep }}
{{- $files := dict "ca" "ca.crt" "cert" "tls.crt" "key" "tls.key" }}
{{- if $step }}{{ include "_haystore.add" (list $c "command" "--internal-tls-trust-both") }}{{ end }}
{{- range $flag, $file := eq $step 1 | ternary (pick $files "ca") $files }}
{{- include "_haystore.add" (list $c "command" (printf "--internal-tls-%s=/internal-tls/%s" $flag $file)) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "_haystore.withHttps" -}}
{{- with (first .).Values.gateway.tls.secretName }}
{{- include "_haystore.mountSecret" (list (last $) "https" . "tls.crt" "tls.key") }}
{{- include "_haystore.add" (list (last $) "command" "--tls-cert=/https/tls.crt" "--tls-key=/https/tls.key") }}
{{- else }}
{{- include "_haystore.add" (list (last $) "command" "--allow-plain-http") }}
{{- end }}
{{- end }}

{{- define "_haystore.withProxies" -}}
{{- with (first .).Values.gateway.trustedProxies }}
{{- include "_haystore.add" (list (last $) "command" (print "--trusted-proxies=" (join "," .))) }}
{{- end }}
{{- end }}

{{- define "_haystore.withCors" -}}
{{- with (first .).Values.gateway.corsOrigins }}
{{- include "_haystore.add" (list (last $) "command" (print "--cors-origins=" (join "," .))) }}
{{- end }}
{{- end }}

{{/* Every role exports spans. Only those that serve clients sample and log requests. */}}
{{- define "_haystore.withRecords" -}}
{{- $monitoring := (first .).Values.monitoring }}
{{- $traces := $monitoring.traces | default dict }}
{{- $c := last . }}
{{- with $traces.endpoint }}{{ include "_haystore.add" (list $c "command" (print "--otlp-endpoint=" .)) }}{{ end }}
{{- if has $c.role (list "gateway" "server") }}
{{- if $monitoring.accessLog }}{{ include "_haystore.add" (list $c "command" "--access-log=-") }}{{ end }}
{{- with $monitoring.slowRequest }}{{ include "_haystore.add" (list $c "command" (print "--slow-request=" .)) }}{{ end }}
{{- /* `with` would skip a ratio of 0. */}}
{{- if and $traces.endpoint (hasKey $traces "sampleRatio") }}
{{- include "_haystore.add" (list $c "command" (print "--trace-sample=" $traces.sampleRatio)) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "_haystore.withS3" -}}
{{- $s3 := (first .).Values.s3 | default dict }}
{{- $c := last . }}
{{- if $s3.enabled }}
{{- include "_haystore.add" (list $c "ports" (dict "name" "s3" "containerPort" 8333)) }}
{{- include "_haystore.add" (list $c "command" (include "_haystore.listen" (list (first .) "s3" 8333))) }}
{{- with $s3.domains }}{{ include "_haystore.add" (list $c "command" (print "--s3-domains=" (join "," .))) }}{{ end }}
{{- with $s3.publicUrl }}{{ include "_haystore.add" (list $c "command" (print "--s3-public-url=" .)) }}{{ end }}
{{- if $s3.anonymous }}{{ include "_haystore.add" (list $c "command" "--s3-anonymous") }}{{ end }}
{{- end }}
{{- end }}

{{/* Lets `hay` in the container verify the gateways' certificate. */}}
{{- define "_haystore.withGatewayCa" -}}
{{- $tls := (first .).Values.gateway.tls }}
{{- if and $tls.secretName $tls.caKey }}
{{- include "_haystore.mountSecret" (list (last .) "gateway-ca" $tls.secretName $tls.caKey) }}
{{- include "_haystore.setEnv" (list (last .) "HAY_CA_FILE" (print "/gateway-ca/" $tls.caKey)) }}
{{- end }}
{{- end }}

{{- define "_haystore.withErasure" -}}
{{- $c := last . }}
{{- with include "_haystore.erasure" (first .) }}
{{- include "_haystore.add" (list $c "command" (print "--erasure=" .)) }}
{{- with and (ne $c.role "volume-server") (first $).Values.tiers.erasure.after }}
{{- include "_haystore.add" (list $c "command" (print "--erasure-after=" .)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The idle times after which the masters move a volume to a slower tier. */}}
{{- define "_haystore.withTierPeriods" -}}
{{- range $tier := list "warm" "cold" }}
{{- with (get (first $).Values.tiers $tier).after }}
{{- include "_haystore.add" (list (last $) "command" (printf "--%s-after=%s" $tier .)) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "_haystore.withTiers" -}}
{{- $tiers := (first .).Values.tiers }}
{{- $c := last . }}
{{- range $tier := list "hot" "warm" }}
{{- range include "_haystore.tierDisks" (list (first $) $tier) | fromJsonArray }}
{{- include "_haystore.add" (list $c "command" (printf "--%s-dir=/%s" $tier .)) }}
{{- end }}
{{- end }}
{{- include "_haystore.withErasure" . }}
{{- if $tiers.cold.url }}
{{- range $name := list "url" "endpoint" "region" "credentials" "addressing" "storageClass" }}
{{- with get $tiers.cold $name }}{{ include "_haystore.add" (list $c "command" (printf "--cold-%s=%s" (kebabcase $name) .)) }}{{ end }}
{{- end }}
{{- with $tiers.cold.existingSecret }}
{{- if hasPrefix "gs://" $tiers.cold.url }}
{{- include "_haystore.mountSecret" (list $c "bucket" . "key.json") }}
{{- include "_haystore.setEnv" (list $c "GOOGLE_APPLICATION_CREDENTIALS" "/bucket/key.json") }}
{{- else if $tiers.cold.credentialsKey }}
{{- include "_haystore.mountSecret" (list $c "bucket" . $tiers.cold.credentialsKey) }}
{{- include "_haystore.setEnv" (list $c "AWS_SHARED_CREDENTIALS_FILE" (print "/bucket/" $tiers.cold.credentialsKey)) }}
{{- else }}
{{- include "_haystore.add" (list $c "envFrom" (dict "secretRef" (dict "name" .))) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The variable covers `hay` under `kubectl exec`. The flag stops an older image, which would ignore the variable. */}}
{{- define "_haystore.withBucketsReadOnly" -}}
{{- if (first .).Values.bucketsReadOnly }}
{{- /* Masters and gateways reach no bucket, and refuse the flag. */}}
{{- if not (has (last .).role (list "master" "gateway")) }}
{{- include "_haystore.add" (list (last .) "command" "--buckets-read-only") }}
{{- end }}
{{- include "_haystore.setEnv" (list (last .) "HAY_BUCKETS_READ_ONLY" "true") }}
{{- end }}
{{- end }}

{{- define "_haystore.withPostgresql" -}}
{{- $database := (first .).Values.postgresql }}
{{- $c := last . }}
{{- with $database.existingSecret }}
{{- include "_haystore.add" (list $c "command" (print "--path-index-mode=" (empty $database.distributed | ternary "postgres" "distributed"))) }}
{{- with $database.onLostCommits }}{{ include "_haystore.add" (list $c "command" (print "--on-lost-commits=" .)) }}{{ end }}
{{- /* A file follows a changed password. It would override a URL that the user composes in extraEnv. */}}
{{- $variables := list }}
{{- range (get (first $).Values $c.role).extraEnv }}{{ $variables = append $variables .name }}{{ end }}
{{- if not (has "HAY_POSTGRES_URL" $variables) }}
{{- include "_haystore.mountSecret" (list $c "hay-postgresql-url" . $database.urlKey) }}
{{- include "_haystore.setEnv" (list $c "HAY_POSTGRES_URL_FILE" (print "/hay-postgresql-url/" $database.urlKey)) }}
{{- end }}
{{- if $database.caKey }}
{{- include "_haystore.mountSecret" (list $c "postgresql" . $database.caKey) }}
{{- include "_haystore.setEnv" (list $c "HAY_POSTGRES_CA" (print "/postgresql/" $database.caKey)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Adds a role's extraEnv, extraVolumes and extraVolumeMounts. Takes (list SETTINGS CONTAINER). */}}
{{- define "_haystore.withExtras" -}}
{{- $c := last . }}
{{- range $variable := (first .).extraEnv }}
{{- /* The user's variable replaces the chart's: server-side apply refuses two of one name. */}}
{{- $others := list }}
{{- range $c.env }}{{ if ne .name $variable.name }}{{ $others = append $others . }}{{ end }}{{ end }}
{{- $_ := set $c "env" (append $others $variable) }}
{{- end }}
{{- include "_haystore.add" (concat (list $c "volumes") (first .).extraVolumes) }}
{{- include "_haystore.add" (concat (list $c "mounts") (first .).extraVolumeMounts) }}
{{- end }}

{{/* Prints the fields that all containers have. */}}
{{- define "_haystore.container" -}}
{{- $c := last . -}}
name: {{ $c.name | default $c.role }}
{{ include "_haystore.image" (first .) }}
command: {{ toRawJson $c.command }}
resources: {{ toJson $c.resources }}
{{- range $field, $items := dict "env" $c.env "envFrom" $c.envFrom "ports" $c.ports "volumeMounts" $c.mounts }}
{{- with $items }}
{{ $field }}:
  {{- range . }}
  - {{ toRawJson . }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
