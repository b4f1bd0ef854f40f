# Prometheus alerting rules. The `read` annotation of each alert names its runbook.
# Scrape the --operations ports as job `haystore`, and tell clusters apart by the label `namespace`; see
# docs/operations/monitoring.md. The Helm chart installs the same rules, limited to its namespace.
groups:
  - name: haystore
    rules:
      # The clusters that should be running. A pod without an address has no `up` series, so the rules for
      # absent processes compare with this. A cluster that was removed is forgotten after a day.
      - record: haystore:cluster
        expr: group by (namespace) (last_over_time(hay_role_info[1d]))
      - alert: HaystoreMetricsAbsent
        expr: absent(hay_role_info)
        for: 10m
        annotations: {summary: "Prometheus receives no metrics from Haystore", read: "docs/operations/monitoring.md#scraping"}
      - alert: HaystorePartDoesNotAnswer
        expr: up{job="haystore"} == 0
        for: 5m
        annotations: {summary: "{{ $labels.instance }} is down or unreachable", read: "docs/operations/troubleshooting.md#find-the-cause"}
      - alert: HaystoreRoleAbsent
        expr: |
          (
            label_replace(haystore:cluster, "role", "master", "", "")
            or label_replace(haystore:cluster, "role", "volume-server", "", "")
            or label_replace(haystore:cluster, "role", "filer", "", "")
            or label_replace(haystore:cluster, "role", "gateway", "", "")
          ) unless on (namespace, role) hay_role_info
        for: 5m
        annotations: {summary: "No {{ $labels.role }} is running", read: "docs/operations/troubleshooting.md#find-the-cause"}
      - alert: HaystoreMembersAbsent
        expr: max by (namespace, group) (hay_raft_voters) - sum by (namespace, group) (hay_raft_is_voter) > 0
        for: 10m
        annotations: {summary: "{{ $value }} voting members of the {{ $labels.group }} group are not running", read: "docs/operations/troubleshooting.md#replace-a-member"}
      - alert: HaystoreNoMasterLeads
        expr: haystore:cluster unless on (namespace) hay_leader{role="master"} == 1
        for: 3m
        annotations: {summary: "The masters have no leader, so no volumes are created or repaired", read: "docs/operations/troubleshooting.md#no-quorum"}
      - alert: HaystoreNoFilerLeads
        expr: haystore:cluster unless on (namespace) hay_leader{role="filer"} == 1
        for: 3m
        annotations: {summary: "The filers have no leader, so reads and writes fail", read: "docs/operations/troubleshooting.md#no-quorum"}
      - alert: HaystoreCommitsLost
        expr: max by (namespace) (hay_filer_postgres_commits_lost) > 0
        annotations: {summary: "The filers' database has lost acknowledged commits, which may include revocations", read: "docs/operations/databases.md#lost-commits"}
      - alert: HaystoreFrequentElections
        expr: max by (namespace, group) (hay_raft_term) - max by (namespace, group) (hay_raft_term offset 15m) > 20
        for: 5m
        annotations: {summary: "The {{ $labels.group }} group held {{ $value }} elections in 15 minutes; check its network and disks", read: "docs/operations/troubleshooting.md#find-the-cause"}
      - alert: HaystoreLeaderStoodDown
        expr: increase(hay_raft_stand_downs_total{cause!="operator"}[15m]) > 0
        annotations: {summary: "{{ $labels.instance }} gave up leading the {{ $labels.group }} group because of its {{ $labels.cause }}", read: "docs/operations/troubleshooting.md#a-sick-leader-stands-down"}
      - alert: HaystoreLargeMessagesLost
        expr: avg_over_time(hay_raft_faulty_links{cause="large_messages"}[5m]) > 0.5
        for: 5m
        annotations: {summary: "{{ $labels.instance }} cannot exchange large messages with another {{ $labels.group }}; check the MTU", read: "docs/operations/troubleshooting.md#what-the-status-reports"}
      - alert: HaystoreLinkDown
        expr: avg_over_time(hay_raft_faulty_links{cause="unreachable"}[5m]) > 0.5
        for: 5m
        annotations: {summary: "{{ $labels.instance }} cannot reach another {{ $labels.group }} that is running", read: "docs/operations/troubleshooting.md#what-the-status-reports"}
      # A suspicion expires, and returns with the next failure.
      - alert: HaystoreReplicationFails
        expr: max by (namespace) (avg_over_time(hay_master_volume_servers_suspected[15m])) > 0.25
        for: 10m
        annotations: {summary: "Volume servers keep failing to replicate to a running server; hay cluster status names it", read: "docs/operations/troubleshooting.md#what-the-status-reports"}
      - alert: HaystoreGatewayCutOff
        expr: hay_gateway_takes_traffic == 0
        for: 2m
        annotations: {summary: "Gateway {{ $labels.instance }} reaches no serving filer, and has left the load balancer", read: "docs/operations/troubleshooting.md#a-gateway-leaves-the-load-balancer"}
      - alert: HaystoreDiskHangs
        expr: hay_disk_sync_pending_seconds > 10
        for: 1m
        annotations: {summary: "A sync of the {{ $labels.role }} on {{ $labels.instance }} has been running for {{ $value | humanizeDuration }}", read: "docs/operations/troubleshooting.md#what-the-status-reports"}
      - alert: HaystoreDiskSlow
        expr: |
          avg_over_time(hay_disk_sync_latency_seconds{role!="volume-server"}[5m]) > 0.2
          or avg_over_time(hay_disk_sync_latency_seconds{role="volume-server"}[5m]) > 0.5
        for: 10m
        annotations: {summary: "Syncs of the {{ $labels.role }} on {{ $labels.instance }} take {{ $value | humanizeDuration }}", read: "docs/operations/troubleshooting.md#what-the-status-reports"}
      # A tier that passes its data on to a colder one is meant to fill up.
      - alert: HaystoreDiskFillsUp
        expr: |
          predict_linear(hay_disk_free_bytes{tier!~"cold|retired"}[6h], 24 * 3600) < 0
          unless (hay_disk_free_bytes{tier="hot"} and on (namespace, instance) hay_disk_free_bytes{tier=~"warm|cold"})
          unless (hay_disk_free_bytes{tier="warm"} and on (namespace, instance) hay_disk_free_bytes{tier="cold"})
        for: 1h
        annotations: {summary: "At its present rate, the disk of the {{ $labels.role }} on {{ $labels.instance }} reaches its reserve within a day", read: "docs/operations/disks.md#a-volume-server-is-full"}
      - alert: HaystoreVolumeServersDown
        expr: max by (namespace) (hay_master_volume_servers{state="down"}) > 0
        for: 10m
        annotations: {summary: "{{ $value }} volume servers are down", read: "docs/operations/disks.md#replace-a-lost-server"}
      - alert: HaystoreVolumesUnreadable
        expr: max by (namespace) (hay_master_volumes_unreadable) > 0
        for: 5m
        annotations: {summary: "{{ $value }} volumes have no intact replica, so some files cannot be read", read: "docs/operations/disks.md#abandon-a-volume"}
      - alert: HaystoreDataUnreadable
        expr: max by (namespace) (hay_filer_unreadable_volumes) > 0
        for: 5m
        annotations: {summary: "Data in {{ $value }} volumes cannot be read; hay lost --all lists the files", read: "docs/operations/recovery.md#lost-data"}
      - alert: HaystoreVolumesLackCopies
        expr: hay_master_volumes_under_replicated > 0
        for: 15m
        annotations: {summary: "{{ $value }} volumes are under-replicated", read: "docs/operations/disks.md#replace-a-lost-server"}
      - alert: HaystoreCodedVolumesDegraded
        expr: max by (namespace) (hay_master_coded_volumes{state="degraded"}) > 0
        for: 30m
        annotations: {summary: "{{ $value }} erasure-coded volumes have lost shards that are not rebuilt yet", read: "docs/operations/tiers.md#lost-shards"}
      # The first gauge is also 0 on followers and without coded volumes.
      - alert: HaystoreCodedVolumesAtRisk
        expr: |
          max by (namespace) (hay_master_coded_tolerated_failures) == 0
          and max by (namespace) (hay_master_coded_volumes{state="degraded"}) > 0
        for: 5m
        annotations: {summary: "An erasure-coded volume tolerates no further failure", read: "docs/operations/tiers.md#lost-shards"}
      - alert: HaystoreCodedVolumesUnreadable
        expr: max by (namespace) (hay_master_coded_volumes{state="unreadable"}) > 0
        for: 2m
        annotations: {summary: "{{ $value }} erasure-coded volumes have too few shards, so some files cannot be read", read: "docs/operations/tiers.md#lost-shards"}
      - alert: HaystoreDiskOutOfService
        expr: max by (namespace) (hay_master_disks_failed) > 0
        for: 5m
        annotations: {summary: "{{ $value }} disks have failed or are not mounted; hay cluster status names them", read: "docs/operations/disks.md#replace-a-disk"}
      - alert: HaystoreCopiesDiffer
        expr: hay_master_volumes_divergent > 0
        for: 15m
        annotations: {summary: "{{ $value }} volumes have divergent replicas", read: "docs/operations/disks.md#corrupt-or-divergent-replicas"}
      - alert: HaystoreVolumeServersAreFull
        expr: max by (namespace) (hay_master_storage_full) > 0
        for: 1m
        annotations: {summary: "Writes are refused: too few volume servers have space above their reserve", read: "docs/operations/disks.md#a-volume-server-is-full"}
      - alert: HaystoreFilerIsFull
        expr: hay_filer_storage_full > 0
        for: 1m
        annotations: {summary: "Filer {{ $labels.instance }} refuses writes: its free disk space is below the reserve", read: "docs/operations/disks.md#a-filer-is-full"}
      - alert: HaystoreRequestsFail
        expr: sum by (namespace) (rate(hay_http_requests_total{status="5xx"}[2m])) > 0
        for: 5m
        annotations: {summary: "Requests are failing with 5xx errors; check for full disks and unreachable processes", read: "docs/operations/troubleshooting.md#find-the-cause"}
      # The series without an id is the sum of the less busy tenants and of unauthenticated requests.
      - alert: HaystoreTenantThrottled
        expr: |
          sum by (namespace, tenant) (rate(hay_tenant_throttled_total{tenant_id!=""}[5m]))
          / sum by (namespace, tenant) (rate(hay_tenant_requests_total{tenant_id!=""}[5m])) > 0.25
        for: 30m
        annotations: {summary: "Limits delay or refuse {{ $value | humanizePercentage }} of the requests of tenant {{ $labels.tenant }}", read: "docs/operations/troubleshooting.md#a-tenant-is-throttled"}
      # A wait for rechunking lasts as long as another whole upload is read.
      - alert: HaystorePoolSaturated
        expr: max without (quantile) (hay_pool_wait_seconds{quantile="0.9", pool!="rechunking"}) > 1
        for: 15m
        annotations: {summary: "Requests wait over a second for the pool {{ $labels.pool }} of {{ $labels.instance }}", read: "docs/operations/troubleshooting.md#requests-wait-for-a-pool"}
      - alert: HaystoreAccessLogDropsRecords
        expr: increase(hay_gateway_records_dropped_total{log="access"}[15m]) > 0
        annotations: {summary: "The access log of {{ $labels.instance }} is losing records", read: "docs/operations/monitoring.md#dropped-records"}
      - alert: HaystoreDiskFails
        expr: increase(hay_volume_failed_total[15m]) > 0
        annotations: {summary: "A disk write or sync failed on {{ $labels.instance }}", read: "docs/operations/disks.md#replace-a-failing-disk"}
      - alert: HaystoreDamageStays
        expr: hay_volume_damaged_needles > 0
        for: 6h
        annotations: {summary: "{{ $value }} corrupt needles on {{ $labels.instance }} have not been repaired from another replica", read: "docs/operations/disks.md#corrupt-or-divergent-replicas"}
      - alert: HaystoreRoomDoesNotComeBack
        expr: hay_filer_gc_blocked > 0
        for: 6h
        annotations: {summary: "Garbage collection is blocked, so the space of deleted files is not reclaimed", read: "docs/operations/disks.md#space-is-not-reclaimed"}
      - alert: HaystoreOrphansWasteSpace
        expr: hay_gateway_orphans_excessive > 0
        for: 3h
        annotations: {summary: "Orphans waste space; unless metadata was lost or restored, run `hay fsck --cluster --repair`", read: "docs/operations/disks.md#remove-orphans"}
      - alert: HaystoreSmallFilesWait
        expr: hay_filer_staged_bytes > 32 * 1024 * 1024
        for: 30m
        annotations: {summary: "Staged small files are not being packed into volumes", read: "docs/operations/configuration.md#small-file-staging"}
      - alert: HaystoreMasterKeyUnusable
        expr: hay_gateway_master_keys_unusable > 0
        for: 2m
        annotations: {summary: "Gateway {{ $labels.instance }} cannot use a master key, so encrypted files cannot be read", read: "docs/operations/keys.md#checking-the-master-keys"}
      - alert: HaystoreStrangersCall
        expr: increase(hay_rpc_auth_failures_total[15m]) > 0
        for: 15m
        annotations: {summary: "Calls to {{ $labels.instance }} fail authentication: wrong cluster key or clock skew", read: "docs/operations/troubleshooting.md#authentication-failures-between-processes"}
      - alert: HaystoreJobFails
        expr: hay_jobs_failing > 0
        for: 30m
        annotations: {summary: "The background job {{ $labels.name }} keeps failing on {{ $labels.instance }}", read: "docs/operations/monitoring.md#background-jobs"}
      # The second condition exempts clusters that take no backups.
      - alert: HaystoreBackupOld
        expr: |
          time() - max by (namespace) (hay_filer_backup_timestamp_seconds) > 36 * 3600
          and max by (namespace) (max_over_time(hay_filer_backup_timestamp_seconds[7d])) > 0
        for: 30m
        annotations: {summary: "No metadata backup from the last 36 hours exists", read: "docs/operations/backup.md#back-up-the-metadata"}
      - alert: HaystoreScheduledBackupOverdue
        expr: max by (namespace) (hay_gateway_backup_overdue) > 0
        for: 30m
        annotations: {summary: "Scheduled metadata backups are failing", read: "docs/operations/backup.md#back-up-the-metadata"}
      # `min` ignores a filer that lags behind the leader.
      - alert: HaystoreOffsiteCopyOverdue
        expr: min by (namespace) (hay_filer_offsite_overdue) > 0
        for: 10m
        annotations: {summary: "The off-site copy has no recent recovery point; hay offsite status gives the cause", read: "docs/operations/monitoring.md#off-site-copy"}
      - alert: HaystoreOffsiteUrlMissing
        expr: hay_filer_offsite_url_missing > 0
        for: 10m
        annotations: {summary: "{{ $labels.instance }} has no offsite.url, so the off-site copy stops while it leads", read: "docs/operations/backup.md#move-or-end-the-copy"}
      - alert: HaystoreOffsiteKeyUnconfirmed
        expr: min by (namespace) (hay_filer_offsite_key_unconfirmed) > 0
        for: 1h
        annotations: {summary: "The cluster key that opens the off-site copy is not confirmed as saved", read: "docs/operations/backup.md#save-the-key"}
      - alert: HaystoreOffsiteCopyIncomplete
        expr: min by (namespace) (hay_filer_offsite_unreadable_contents) > 0
        for: 30m
        annotations: {summary: "The off-site copy lacks {{ $value }} contents that the volumes could not serve", read: "docs/operations/monitoring.md#off-site-copy"}
      - alert: HaystoreOffsiteFetchStalled
        expr: |
          max by (namespace) (hay_filer_offsite_unfetched_contents) > 0
          and max by (namespace) (changes(hay_filer_offsite_unfetched_contents[15m])) == 0
        for: 15m
        annotations: {summary: "The restored store is not fetching its last {{ $value }} contents from the bucket", read: "docs/operations/monitoring.md#off-site-copy"}
      - alert: HaystoreWebhookFailing
        expr: |
          max by (namespace) (hay_filer_webhook_targets_failing) > 0
          or max by (namespace) (hay_filer_webhook_lag_seconds) > 3600
        for: 30m
        annotations: {summary: "A webhook target is failing, paused or far behind; see hay webhook target list", read: "docs/guides/webhooks.md#a-dead-receiver"}
      - alert: HaystoreMetadataDamaged
        expr: hay_metadata_damaged > 0
        for: 5m
        annotations: {summary: "The {{ $labels.group }} metadata of {{ $labels.instance }} is corrupt and has not been rebuilt", read: "docs/operations/troubleshooting.md#corrupt-metadata"}
      - alert: HaystoreMetadataRecovered
        expr: hay_metadata_last_recovery_timestamp_seconds > 0 and time() - hay_metadata_last_recovery_timestamp_seconds < 3600
        annotations: {summary: "{{ $labels.instance }} has repaired its {{ $labels.group }} metadata; read the warning in hay cluster status", read: "docs/operations/troubleshooting.md#corrupt-metadata"}
      - alert: HaystoreCertificateExpires
        expr: hay_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 15m
        annotations: {summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} has less than 7 days left", read: "docs/operations/monitoring.md#certificates"}
      - alert: HaystoreCertificateReloadFails
        expr: rate(hay_tls_reload_failures_total[5m]) > 0
        for: 10m
        annotations: {summary: "{{ $labels.instance }} cannot load its new {{ $labels.certificate }} certificate and still uses the old one", read: "docs/operations/monitoring.md#certificates"}
      - alert: HaystoreClusterKeyOutdated
        expr: hay_cluster_key_steps < on (namespace) group_left () max by (namespace) (hay_cluster_key_steps)
        for: 1h
        annotations: {summary: "{{ $labels.instance }} has missed a step of a key rotation, and may still accept a retired key", read: "docs/operations/keys.md#check-each-step"}
      - alert: HaystoreMirrorBehind
        expr: hay_mirror_lag_seconds > 300
        for: 5m
        annotations: {summary: "The mirror {{ $labels.instance }} is {{ $value | humanizeDuration }} behind its source", read: "docs/operations/mirror.md#the-mirror-is-behind"}
      - alert: HaystoreMirrorPathsFailing
        expr: hay_mirror_failing_paths > 0
        for: 10m
        annotations: {summary: "The mirror {{ $labels.instance }} cannot copy or delete {{ $value }} paths; its log names them", read: "docs/operations/mirror.md#paths-are-failing"}
      # Kubernetes restarts a stopped mirror, which then answers until it stops again. A pod without an address has
      # no `up` series, so a mirror that disappears is reported too, for a day.
      - alert: HaystoreMirrorStopped
        expr: |
          min by (namespace, instance) (min_over_time(up{job="haystore-mirror"}[10m])) == 0
          or (
            group by (namespace, instance) (last_over_time(up{job="haystore-mirror"}[1d]))
            unless on (namespace, instance) up{job="haystore-mirror"}
          )
        for: 15m
        annotations: {summary: "The mirror {{ $labels.instance }} has stopped, or keeps restarting; its log gives the cause", read: "docs/operations/mirror.md#the-mirror-has-stopped"}
