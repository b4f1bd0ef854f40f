{{- /* Refuses what values.schema.json cannot: conflicts between values, and unsafe changes to a running release. */}}
{{- $v := .Values }}
{{- $isCluster := eq $v.mode "cluster" }}
{{- $isSingle := eq $v.mode "single" }}
{{- $isMachines := eq $v.mode "machines" }}
{{- $voters := include "_haystore.voters" . | int }}

{{- /* Helm skips a disabled dependency. Rendering nothing instead would remove a running release's pods. */}}
{{- if and (hasKey $v "enabled") (not $v.enabled) }}
  {{- fail (printf "enabled: false has no effect here; give the dependency in the parent's Chart.yaml `condition: %s.enabled`" .Chart.Name) }}
{{- end }}
{{- range $role := list "master" "volumeServer" "filer" "gateway" "server" }}
  {{- $settings := get $v $role }}
  {{- if eq $isCluster (eq $role "server") }}
    {{- range list "podLabels" "affinity" "extraContainers" "extraInitContainers" }}
      {{- if get $settings . }}
        {{- fail (printf "%s.%s: the mode %s has no such pods; set it under %s" $role . $v.mode ($isCluster | ternary "master, volumeServer, filer or gateway" "server")) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if and ($settings.storage).existingClaim (not (and $isSingle (eq $role "server"))) }}
    {{- fail (printf "%s.storage.existingClaim: applies only to the pod of the mode single; otherwise create one claim for each pod before the install, named data-%s-0 and so on" $role (kebabcase $role)) }}
  {{- end }}
{{- end }}

{{- /* The failure domains of the hot tier, and of the tier that holds shards. */}}
{{- $servers := $isCluster | ternary $v.volumeServer.replicas ($v.server.replicas | default 1) | int }}
{{- $replicas := $isSingle | ternary $v.server.volumeReplicas $v.replicas | int }}
{{- if and $isMachines (lt $servers $voters) }}
  {{- fail (printf "server.replicas: must be at least server.voters, which is %d" $voters) }}
{{- else if and $isSingle (gt $servers 1) }}
  {{- fail "server.replicas: must be 1 if mode is single, because each pod would be a separate store; for a cluster, set mode to machines" }}
{{- end }}
{{- $hotDomains := $servers }}
{{- $shardDomains := $servers }}
{{- if or $isSingle (and $isCluster (eq ($v.volumeServer.failureDomain | default "") "disk")) }}
  {{- $hotDomains = int ($v.tiers.hot).disks | max 1 | mul $servers }}
  {{- $shardDomains = include "_haystore.tierDisks" (list . "warm") | fromJsonArray | len | mul $servers | default $hotDomains }}
{{- end }}
{{- $scheme := include "_haystore.erasure" . }}
{{- if contains "+" $scheme }}
  {{- $parity := splitList "+" $scheme | last | atoi }}
  {{- $shards := splitList "+" $scheme | first | atoi | add $parity }}
  {{- if gt $shards $shardDomains }}
    {{- fail (printf "tiers.erasure.scheme: %s needs %d failure domains, but there are %d; add %s, or use auto" $scheme $shards $shardDomains (get (dict "cluster" "volume servers" "machines" "pods" "single" "disks") $v.mode)) }}
  {{- else if gt $replicas (add1 $parity) }}
    {{- fail (printf "tiers.erasure.scheme: %s tolerates fewer failures than %d replicas; choose more parity shards, or use auto" $scheme $replicas) }}
  {{- end }}
{{- end }}

{{- if not $isSingle }}
  {{- if gt $replicas (min $hotDomains $shardDomains) }}
    {{- fail (printf "%s.replicas: %d servers cannot hold %d replicas of a volume; raise it, or lower replicas" ($isCluster | ternary "volumeServer" "server") $servers $replicas) }}
  {{- end }}
  {{- if gt (int $v.replicasMin) $replicas }}
    {{- fail "replicasMin: must not exceed replicas" }}
  {{- end }}
{{- end }}
{{- if $isCluster }}
  {{- if not (or $v.postgresql.existingSecret (has (int $v.filer.replicas) (list 1 3 5))) }}
    {{- fail "filer.replicas: must be 1, 3 or 5, unless postgresql.existingSecret is set" }}
  {{- end }}
  {{- if and $v.filer.restore.enabled $v.postgresql.existingSecret }}
    {{- fail "filer.restore.enabled: cannot restore into PostgreSQL; restore a dump of the database instead" }}
  {{- end }}
  {{- with $v.gateway.autoscaling }}
    {{- if and .enabled (gt (int .minReplicas) (int .maxReplicas)) }}
      {{- fail "gateway.autoscaling.minReplicas: must not exceed maxReplicas" }}
    {{- end }}
    {{- if and .enabled (not (dig "requests" "cpu" "" $v.gateway.resources)) }}
      {{- fail "gateway.resources.requests.cpu: must be set, because gateway.autoscaling measures against it" }}
    {{- end }}
  {{- end }}
{{- else if $isMachines }}
  {{- if gt (int $v.server.volumeReplicas) 1 }}
    {{- fail "server.volumeReplicas: applies only if mode is single; set it to 0, and use replicas" }}
  {{- end }}
  {{- /* If these were ignored, a master key in gateway.extraEnv would not reach any pod. */}}
  {{- range $role := list "master" "volumeServer" "filer" "gateway" }}
    {{- range list "extraArgs" "extraEnv" "extraVolumes" "extraVolumeMounts" "podAnnotations" "nodeSelector" "tolerations" "maintenance" }}
      {{- if get (get $v $role) . }}{{ fail (printf "%s.%s: applies only if mode is cluster; use server.%s" $role . .) }}{{ end }}
    {{- end }}
  {{- end }}
  {{- if or $v.volumeServer.zones.readNodeLabels $v.volumeServer.zones.nodes }}
    {{- fail "volumeServer.zones: applies only if mode is cluster; use server.zones" }}
  {{- end }}
  {{- if eq ($v.volumeServer.failureDomain | default "") "disk" }}
    {{- fail "volumeServer.failureDomain: must be host if mode is machines, which keeps replicas and shards on separate nodes" }}
  {{- end }}
{{- else }}
  {{- if or (gt $replicas (min $hotDomains $shardDomains)) (and (gt $replicas 1) $v.tiers.cold.url) }}
    {{- fail (printf "server.volumeReplicas: %d replicas need as many disks in each tier, and no cold tier; lower it, or change tiers" $replicas) }}
  {{- end }}
  {{- range $field, $isSet := dict "internalTls.issuer.name" $v.internalTls.issuer.name "internalTls.secretPrefix" $v.internalTls.secretPrefix }}
    {{- if $isSet }}{{ fail (print $field ": applies only if mode is machines or cluster") }}{{ end }}
  {{- end }}
{{- end }}
{{- range $field, $isSet := dict "gateway.autoscaling.enabled" $v.gateway.autoscaling.enabled "filer.restore.enabled" $v.filer.restore.enabled }}
  {{- if and $isSet (not $isCluster) }}{{ fail (print $field ": applies only if mode is cluster") }}{{ end }}
{{- end }}
{{- range $field, $isSet := dict "caMigrationStep" $v.internalTls.caMigrationStep "trustBundle" ($v.internalTls.trustBundle).name }}
  {{- if and $isSet (not (include "_haystore.tlsSecretPrefix" $)) }}
    {{- fail (printf "internalTls.%s: needs internalTls.secretPrefix or internalTls.issuer.name" $field) }}
  {{- end }}
{{- end }}
{{- /* 0 is the cluster key's CA, 1 and 2 are the migration steps, and 3 is the operator's CA alone. */}}
{{- $caStage := 0 }}
{{- if include "_haystore.tlsSecretPrefix" . }}{{ $caStage = int $v.internalTls.caMigrationStep | default 3 }}{{ end }}
{{- if and (eq $caStage 3) (eq $v.internalTls.mode "off") }}
  {{- fail "internalTls.mode: cannot be off with your own CA, whose pods refuse plaintext; use required" }}
{{- end }}
{{- if and $v.image.digest (contains "@" $v.image.tag) }}
  {{- fail "image.digest: image.tag has a digest too; remove one of them" }}
{{- end }}
{{- if and $v.ingress.enabled (not $v.ingress.host) }}
  {{- fail "ingress.host: must be set if ingress.enabled is true" }}
{{- end }}
{{- with $v.tiers.cold }}
  {{- if and (not .url) (or .existingSecret .endpoint .region .addressing .storageClass .credentialsKey .after) }}
    {{- fail "tiers.cold.url: must be set if other fields of tiers.cold are" }}
  {{- end }}
  {{- if and .after $v.tiers.warm.after (lt (include "_haystore.seconds" .after | int) (include "_haystore.seconds" $v.tiers.warm.after | int)) }}
    {{- fail "tiers.cold.after: is shorter than tiers.warm.after, but both count from the last use; raise it" }}
  {{- end }}
  {{- if and .url (eq .credentials "env") (not .existingSecret) }}
    {{- fail "tiers.cold.existingSecret: must name the bucket's Secret, unless tiers.cold.credentials is instance" }}
  {{- end }}
{{- end }}
{{- with $v.offsite }}
  {{- $from := (.restore).from }}
  {{- if and (not (or .url $from)) (or .existingSecret .endpoint .region .addressing .storageClass .credentialsKey .every .baseEvery) }}
    {{- fail "offsite.url: must be set if other fields of offsite are" }}
  {{- end }}
  {{- if and (or .url $from) (eq (.credentials | default "env") "env") (not .existingSecret) }}
    {{- fail "offsite.existingSecret: must name the bucket's Secret, unless offsite.credentials is instance" }}
  {{- end }}
  {{- if and $from (eq (toString $from) (toString .url)) (not (has "--take-over" (.restore.args | default list))) }}
    {{- fail "offsite.restore.args: needs --take-over to write to the prefix that is restored; for a drill, unset offsite.url instead" }}
  {{- end }}
  {{- if and $from $v.filer.restore.enabled }}
    {{- fail "offsite.restore.from: conflicts with filer.restore.enabled; choose one source" }}
  {{- end }}
  {{- if and $from $v.postgresql.existingSecret }}
    {{- fail "offsite.restore.from: cannot restore into PostgreSQL; fill the database first, as in docs/operations/backup.md" }}
  {{- end }}
{{- end }}

{{- with ($v.encryption).vault }}
  {{- if and (compact (values .)) (not .address) }}
    {{- fail "encryption.vault.address: must be set if other fields of encryption.vault are" }}
  {{- else if and .address (eq (empty .kubernetesRole) (empty .tokenSecret)) }}
    {{- fail "encryption.vault: needs exactly one of kubernetesRole and tokenSecret" }}
  {{- else if and (or .kubernetesMount .audience) (not .kubernetesRole) }}
    {{- fail "encryption.vault.kubernetesRole: must be set if kubernetesMount or audience is" }}
  {{- end }}
{{- end }}

{{- if and $v.postgresql.distributed (not $v.postgresql.existingSecret) }}
  {{- fail "postgresql.distributed: needs postgresql.existingSecret, a Secret with the database's URL" }}
{{- end }}

{{- $fields := dict "server" "server" }}
{{- if $isCluster }}{{ $fields = dict "master" "master" "volume-server" "volumeServer" "filer" "filer" }}{{ end }}

{{- /* A pod in maintenance has no flags, so the count of voters is then unknown. */}}
{{- $oldVoters := 0 }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace "server" }}
  {{- $oldClaim := "" }}
  {{- range .spec.template.spec.volumes }}{{ if eq .name "data" }}{{ $oldClaim = dig "persistentVolumeClaim" "claimName" "" . }}{{ end }}{{ end }}
  {{- if ne $oldClaim ($v.server.storage.existingClaim | default "") }}
    {{- fail (printf "server.storage.existingClaim: the store is in the claim %s; keep the value %q, or move the data and run: kubectl -n %s delete statefulset server --cascade=orphan" ($oldClaim | default "data-server-0") $oldClaim $.Release.Namespace) }}
  {{- end }}
  {{- range (first .spec.template.spec.containers).command }}
    {{- if hasPrefix "--peers=" . }}{{ $oldVoters = splitList "," . | len }}{{ end }}
  {{- end }}
{{- end }}
{{- if and $oldVoters (not $isMachines) }}
  {{- fail (printf "mode: the pods of this release are the machines of a cluster, and the mode %s cannot use their disks; keep the mode machines" $v.mode) }}
{{- else if and $oldVoters (ne $oldVoters $voters) (not $v.allowMembershipChange) }}
  {{- fail (printf "server.voters: the Raft groups have %d pods, and an upgrade does not change their members; keep that number, or follow the guide and set allowMembershipChange" $oldVoters) }}
{{- end }}

{{- $dataClaims := list }}
{{- /* Every existing disk must stay in use. Claims outlive a release, so this also covers a reinstall. */}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
  {{- $claim := .metadata.name }}
  {{- $pattern := "^(data|hot[0-9]*|warm[0-9]*)-(master|volume-server|filer|server)-([0-9]+)$" }}
  {{- if and (regexMatch $pattern $claim) (not .metadata.deletionTimestamp) }}
    {{- $disk := regexReplaceAll $pattern $claim "${1}" }}
    {{- $role := regexReplaceAll $pattern $claim "${2}" }}
    {{- if eq $disk "data" }}{{ $dataClaims = append $dataClaims $claim }}{{ end }}
    {{- $field := "" }}
    {{- if not (hasKey $fields $role) }}
      {{- $field = "mode" }}
    {{- else if not (hasKey (include "_haystore.disks" (list $ $role) | fromJson) $disk) }}
      {{- $field = get (dict "data" "postgresql.existingSecret" "warm" "tiers.warm.enabled") $disk | default (printf "tiers.%s.disks" (regexFind "[a-z]+" $disk)) }}
    {{- else if and (eq $disk "data") $v.server.storage.existingClaim }}
      {{- if ne $claim $v.server.storage.existingClaim }}{{ $field = "server.storage.existingClaim" }}{{ end }}
    {{- else if ge (regexReplaceAll $pattern $claim "${3}" | atoi) ((get $v (get $fields $role)).replicas | default 1 | int) }}
      {{- $field = print (get $fields $role) ".replicas" }}
    {{- end }}
    {{- with $field }}
      {{- fail (printf "%s: this value would abandon the data in the claim %s; keep the previous value, or move the data and delete the claim first" . $claim) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $isMachines (eq (join "," $dataClaims) "data-server-0") (not $v.allowMembershipChange) }}
  {{- fail "mode: the claim data-server-0 holds a single server's store, and this value alone does not replicate it; keep the mode single, or follow the guide and set allowMembershipChange" }}
{{- end }}

{{- $oldKeys := list }}
{{- range $role, $field := $fields }}
  {{- with lookup "apps/v1" "StatefulSet" $.Release.Namespace $role }}
    {{- $pod := .spec.template.spec }}
    {{- /* A StatefulSet whose pods OpenShift refused has no replicas, and has written nothing. */}}
    {{- if and (.status).replicas (eq (empty ($pod.securityContext).runAsUser) (empty $v.arbitraryUser)) }}
      {{- fail (printf "arbitraryUser: the private files of the StatefulSet %s belong to its current user; keep the value %t" $role (empty $v.arbitraryUser)) }}
    {{- end }}
    {{- $oldKeys = append $oldKeys (include "_haystore.mountedKey" $pod) }}
    {{- /* Old and new pods must be able to connect during the rollout. Pods in maintenance have no such flags. */}}
    {{- $container := first $pod.containers }}
    {{- $flags := concat ($container.command | default list) ($container.args | default list) }}
    {{- if and (or $isCluster $oldVoters) (not (has "sleep" $flags)) }}
      {{- $oldStage := 0 }}
      {{- if has "--internal-tls-cert=/internal-tls/tls.crt" $flags }}
        {{- $oldStage = has "--internal-tls-trust-both" $flags | ternary 2 3 }}
      {{- else if has "--internal-tls-ca=/internal-tls/ca.crt" $flags }}
        {{- $oldStage = 1 }}
      {{- end }}
      {{- if gt (max (sub $caStage $oldStage) (sub $oldStage $caStage)) 1 }}
        {{- fail "internalTls.caMigrationStep: this upgrade skips a step, so old and new pods would not trust each other; upgrade with 1, 2, then 0 to move to your CA, or with 2, 1, then without the CA to move back" }}
      {{- end }}
      {{- $wasRequired := or (has "--internal-tls=required" $flags) (eq $oldStage 3) }}
      {{- $isRequired := or (eq $v.internalTls.mode "required") (eq $caStage 3) }}
      {{- if or (and $wasRequired (eq $v.internalTls.mode "off")) (and $isRequired (has "--internal-tls=off" $flags)) }}
        {{- fail "internalTls.mode: pods that connect in plaintext cannot reach pods that refuse it; first upgrade with only this value changed, to auto" }}
      {{- end }}
    {{- end }}
    {{- $disks := include "_haystore.disks" (list $ $role) | fromJson }}
    {{- $running := int .spec.replicas }}
    {{- $isRaft := and $disks (has $role (list "master" "filer")) }}
    {{- if and $isRaft $running (ne $running (int (get $v $field).replicas)) (not $v.allowMembershipChange) }}
      {{- fail (printf "%s.replicas: the Raft group has %d pods, and an upgrade does not change its members; keep that number, or follow the guide and set allowMembershipChange" $field $running) }}
    {{- end }}
    {{- /* Kubernetes would refuse a change of the claim templates, but only after other roles have restarted. */}}
    {{- $templates := dict }}
    {{- range .spec.volumeClaimTemplates }}{{ $_ := set $templates .metadata.name .spec }}{{ end }}
    {{- if ($disks.data).existingClaim }}{{ $disks = omit $disks "data" }}{{ end }}
    {{- range $name, $disk := $disks }}
      {{- $old := get $templates $name | default dict }}
      {{- $size := dig "resources" "requests" "storage" "0" $old }}
      {{- if or (ne (include "_haystore.bytes" $size) (include "_haystore.bytes" $disk.size)) (ne ($old.storageClassName | default "") $disk.className) }}
        {{- fail (printf "%s: differs from the StatefulSet %s (size %s, className %q), whose disks cannot change; keep those values, or first run: kubectl -n %s delete statefulset %s --cascade=orphan" $disk.field $role $size ($old.storageClassName | default "") $.Release.Namespace $role) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $newKey := $v.clusterKey.existingSecret | default "cluster-key" }}
{{- if without $oldKeys "" $newKey }}
  {{- /* During a rollout, some pods still use the Secret before that of their StatefulSet or Deployment. */}}
  {{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
    {{- if and (eq (dig "metadata" "labels" "app" "" .) "haystore") (has (.status).phase (list "Pending" "Running")) }}
      {{- $oldKeys = append $oldKeys (include "_haystore.mountedKey" .spec) }}
    {{- end }}
  {{- end }}
  {{- range without $oldKeys "" $newKey | uniq }}{{ include "_haystore.checkKeyChange" (list $ . $newKey) }}{{ end }}
{{- end }}

{{- /* This comes last, because the operator answers it by stopping the store. A single pod restarts as a whole anyway. */}}
{{- if not $isSingle }}{{ include "_haystore.checkProtocol" . }}{{ end }}
