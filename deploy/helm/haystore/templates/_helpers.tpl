{{/*
A chart shares its template names with its parent, whose own definitions win. `helm create haystore` generates
names that start with `haystore.`, so those of this chart start with `_haystore.`.
*/}}

{{/* The labels that select a role's pods. Selectors are immutable, so these never change. */}}
{{- define "_haystore.selector" -}}
{app: haystore, role: {{ . }}}
{{- end }}

{{- define "_haystore.image" -}}
image: {{ list (printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion)) .Values.image.digest | compact | join "@" | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* A flag that listens on all interfaces. Takes (list $ FLAG PORT). */}}
{{- define "_haystore.listen" -}}
--{{ index . 1 }}={{ if (first .).Values.ipv6 }}[::]{{ else }}0.0.0.0{{ end }}:{{ last . }}
{{- end }}

{{/* The addresses of a role's pods. Takes (list ROLE COUNT PORT). */}}
{{- define "_haystore.addresses" -}}
{{- $role := index . 0 }}
{{- range $ordinal := until (int (index . 1)) }}
{{- if $ordinal }},{{ end }}{{ $role }}-{{ $ordinal }}.{{ $role }}:{{ index $ 2 }}
{{- end }}
{{- end }}

{{- define "_haystore.masters" -}}
{{ include "_haystore.addresses" (list "master" .Values.master.replicas 7001) }}
{{- end }}

{{- define "_haystore.filers" -}}
{{ include "_haystore.addresses" (list "filer" .Values.filer.replicas 7003) }}
{{- end }}

{{/* The number of pods that run a master and a filer in the mode `machines`. */}}
{{- define "_haystore.voters" -}}
{{ .Values.server.voters | default 3 }}
{{- end }}

{{/* A name in the gateways' certificate. */}}
{{- define "_haystore.serverName" -}}
{{ .Values.gateway.tls.serverName | default (printf "gateway.%s.svc" .Release.Namespace) }}
{{- end }}

{{/* The URL by which pods in this namespace reach the gateways. */}}
{{- define "_haystore.url" -}}
{{- with .Values.gateway }}
{{- if .tls.secretName -}}
https://{{ include "_haystore.serverName" $ }}:{{ .service.port }}
{{- else -}}
http://gateway:{{ .service.port }}
{{- end }}
{{- end }}
{{- end }}

{{/* Converts a size such as 10Gi or 1T to bytes. */}}
{{- define "_haystore.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x400 "Mi" 0x100000 "Gi" 0x40000000 "Ti" 0x10000000000 "Pi" 0x4000000000000 }}
{{- mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[A-Za-z]*$" .)) | int64 }}
{{- end }}

{{/* Converts a time such as 1d12h to seconds. */}}
{{- define "_haystore.seconds" -}}
{{- $seconds := 0 }}
{{- range regexFindAll "[0-9]+[smhd]" . -1 }}
{{- $seconds = mul (regexFind "[0-9]+" . | atoi) (get (dict "s" 1 "m" 60 "h" 3600 "d" 86400) (trunc -1 .)) | add $seconds }}
{{- end }}
{{- $seconds }}
{{- end }}

{{/* The free space that compaction needs: 1/40 of the disk, from 256 MiB to 50 GiB. Takes the disk's size. */}}
{{- define "_haystore.reserve" -}}
{{ div (include "_haystore.bytes" .) (mul 40 0x100000) | max 256 | min 51200 }}MiB
{{- end }}

{{/* The claim names of a tier's disks as JSON: warm, warm2 and so on. Takes (list $ TIER). */}}
{{- define "_haystore.tierDisks" -}}
{{- $tier := get (first .).Values.tiers (last .) | default (dict "disks" 0) }}
{{- $names := list }}
{{- if dig "enabled" true $tier }}
{{- range until (dig "disks" 1 $tier | int) }}{{ $names = append $names (print (last $) (eq . 0 | ternary "" (add1 .))) }}{{ end }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{/* The erasure coding scheme, or nothing if it is off. YAML reads an unquoted `off` as false. */}}
{{- define "_haystore.erasure" -}}
{{ with (.Values.tiers.erasure).scheme }}{{ if ne . "off" }}{{ . }}{{ end }}{{ end }}
{{- end }}

{{/* A role's disks as JSON: claim name to size, class and the field that sets them. Takes (list $ ROLE). */}}
{{- define "_haystore.disks" -}}
{{- $values := (first .).Values }}
{{- $role := last . }}
{{- $field := ternary "volumeServer" $role (eq $role "volume-server") }}
{{- $disks := dict }}
{{- if not (and (eq $role "filer") $values.postgresql.existingSecret) }}
{{- $_ := set $disks "data" (merge (dict "field" (print $field ".storage")) (get $values $field).storage) }}
{{- end }}
{{- if has $role (list "volume-server" "server") }}
{{- range $tier := list "hot" "warm" }}
{{- range include "_haystore.tierDisks" (list (first $) $tier) | fromJsonArray }}
{{- $_ := set $disks . (merge (dict "field" (print "tiers." $tier)) (get $values.tiers $tier)) }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $disks }}
{{- end }}

{{- define "_haystore.tlsSecretPrefix" -}}
{{ .Values.internalTls.secretPrefix | default (ternary "internal-tls" "" (ne .Values.internalTls.issuer.name "")) }}
{{- end }}
