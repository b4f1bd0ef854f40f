# Prometheus alerting rules. The `read` annotation of each alert names its runbook.
# Scrape the --operations ports as job `haystore`; docs/operations/kubernetes.md has an example.
groups:
  - name: haystore
    rules:
      - alert: HaystorePartDoesNotAnswer
        expr: up{job="haystore"} == 0
        for: 5m
        annotations: {summary: "{{ $labels.instance }} is down or unreachable", read: "docs/operations/troubleshooting.md#find-the-cause"}
      - alert: HaystoreNoFilerLeads
        expr: (max(hay_filer_contents_owned) or vector(0)) == 0
        for: 3m
        annotations: {summary: "The filers have no leader, so reads and writes fail (also fires while the cluster is empty)", read: "docs/operations/masters-and-filers.md#no-quorum"}
      - alert: HaystoreVolumesLackCopies
        expr: hay_master_volumes_under_replicated > 0
        for: 15m
        annotations: {summary: "{{ $value }} volumes are under-replicated", read: "docs/operations/volume-servers.md#replace-a-lost-server"}
      - alert: HaystoreCopiesDiffer
        expr: hay_master_volumes_divergent > 0
        for: 15m
        annotations: {summary: "{{ $value }} volumes have divergent replicas", read: "docs/operations/volume-servers.md#corrupt-or-divergent-replicas"}
      - alert: HaystoreFilerIsFull
        expr: hay_filer_storage_full > 0
        for: 1m
        annotations: {summary: "Filer {{ $labels.instance }} refuses writes: its free disk space is below the reserve", read: "docs/operations/space.md#a-filer-is-full"}
      - alert: HaystoreRequestsFail
        expr: sum(rate(hay_http_requests_total{status="5xx"}[2m])) > 0
        for: 5m
        annotations: {summary: "Requests are failing with 5xx errors; check for full disks and unreachable processes", read: "docs/operations/troubleshooting.md#find-the-cause"}
      - alert: HaystoreDiskFails
        expr: increase(hay_volume_failed_total[15m]) > 0
        annotations: {summary: "A disk write or sync failed on {{ $labels.instance }}", read: "docs/operations/volume-servers.md#replace-a-failing-disk"}
      - alert: HaystoreDamageStays
        expr: hay_volume_damaged_needles > 0
        for: 6h
        annotations: {summary: "{{ $value }} corrupt needles on {{ $labels.instance }} have not been repaired from another replica", read: "docs/operations/volume-servers.md#corrupt-or-divergent-replicas"}
      - alert: HaystoreRoomDoesNotComeBack
        expr: hay_filer_gc_blocked > 0
        for: 6h
        annotations: {summary: "Garbage collection is blocked, so the space of deleted files is not reclaimed", read: "docs/operations/space.md#space-is-not-reclaimed"}
      - alert: HaystoreSmallFilesWait
        expr: hay_filer_staged_bytes > 32 * 1024 * 1024
        for: 30m
        annotations: {summary: "Staged small files are not being packed into volumes", read: "docs/operations/configuration.md#small-file-staging"}
      - alert: HaystoreMasterKeyUnusable
        expr: hay_gateway_master_keys_unusable > 0
        for: 2m
        annotations: {summary: "Gateway {{ $labels.instance }} cannot use a master key, so encrypted files cannot be read", read: "docs/encryption.md#checking-the-master-keys"}
      - alert: HaystoreStrangersCall
        expr: increase(hay_rpc_auth_failures_total[15m]) > 0
        for: 15m
        annotations: {summary: "Calls to {{ $labels.instance }} fail authentication: wrong cluster key or clock skew", read: "docs/operations/troubleshooting.md#authentication-failures-between-processes"}
