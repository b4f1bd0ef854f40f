# Tests of alerts.yaml; scripts/check-alerts.sh runs them. Samples are a minute apart. `stale` ends a series, as
# Prometheus does when a target disappears. Most tests list every alert that has fired so far.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: An empty single server is healthy, and so is a cluster whose filers use PostgreSQL
    interval: 1m
    input_series:
      - &healthy0 {series: 'hay_role_info{role="master"}', values: 1x480}
      - &healthy1 {series: 'hay_role_info{role="volume-server"}', values: 1x480}
      - &healthy2 {series: 'hay_role_info{role="filer"}', values: 1x480}
      - &healthy3 {series: 'hay_role_info{role="gateway"}', values: 1x480}
      - &healthy4 {series: 'hay_leader{role="master"}', values: 1x480}
      - &healthy5 {series: 'hay_leader{role="filer"}', values: 1x480}
      - {series: 'up{job="haystore"}', values: 1x60}
      - {series: 'hay_filer_contents_owned', values: 0x60}
      # Filers on PostgreSQL have a leader but no Raft metrics, so one of them may leave.
      - {series: 'hay_role_info{instance="filer-1", role="filer"}', values: 1x9 stale}
      - {series: 'hay_leader{instance="filer-1", role="filer"}', values: 0x9 stale}
    promql_expr_test:
      - expr: &fired group without (alertstate, job) (last_over_time(ALERTS{alertstate="firing"}[7d]))
        eval_time: 1h
        exp_samples: []

  - name: Two of three masters and both gateways lose their addresses, beside a healthy cluster
    interval: 1m
    input_series:
      - {series: 'hay_role_info{namespace="b", role="master"}', values: 1x60}
      - {series: 'hay_role_info{namespace="b", role="volume-server"}', values: 1x60}
      - {series: 'hay_role_info{namespace="b", role="filer"}', values: 1x60}
      - {series: 'hay_role_info{namespace="b", role="gateway"}', values: 1x60}
      - {series: 'hay_leader{namespace="b", role="master"}', values: 1x60}
      - {series: 'hay_leader{namespace="b", role="filer"}', values: 1x60}
      - {series: 'hay_role_info{namespace="a", instance="master-0", role="master"}', values: 1x60}
      - {series: 'hay_raft_voters{namespace="a", instance="master-0", group="master"}', values: 3x60}
      - {series: 'hay_raft_is_voter{namespace="a", instance="master-0", group="master"}', values: 1x60}
      - {series: 'hay_leader{namespace="a", instance="master-0", role="master"}', values: 1x9 0x50}
      - {series: 'hay_role_info{namespace="a", instance="master-1", role="master"}', values: 1x9 stale}
      - {series: 'hay_raft_voters{namespace="a", instance="master-1", group="master"}', values: 3x9 stale}
      - {series: 'hay_raft_is_voter{namespace="a", instance="master-1", group="master"}', values: 1x9 stale}
      - {series: 'hay_leader{namespace="a", instance="master-1", role="master"}', values: 0x9 stale}
      - {series: 'hay_role_info{namespace="a", instance="master-2", role="master"}', values: 1x9 stale}
      - {series: 'hay_raft_voters{namespace="a", instance="master-2", group="master"}', values: 3x9 stale}
      - {series: 'hay_raft_is_voter{namespace="a", instance="master-2", group="master"}', values: 1x9 stale}
      - {series: 'hay_leader{namespace="a", instance="master-2", role="master"}', values: 0x9 stale}
      - {series: 'hay_role_info{namespace="a", instance="gateway-0", role="gateway"}', values: 1x9 stale}
      - {series: 'hay_role_info{namespace="a", instance="gateway-1", role="gateway"}', values: 1x9 stale}
      - {series: 'hay_role_info{namespace="a", instance="volume-server-0", role="volume-server"}', values: 1x60}
      - {series: 'hay_role_info{namespace="a", instance="filer-0", role="filer"}', values: 1x60}
      - {series: 'hay_leader{namespace="a", instance="filer-0", role="filer"}', values: 1x60}
      - {series: 'up{namespace="a", instance="master-0", job="haystore"}', values: 1x60}
      - {series: 'up{namespace="a", instance="master-1", job="haystore"}', values: 1x9 stale}
    promql_expr_test:
      - expr: *fired
        eval_time: 12m
        exp_samples: []
      - expr: *fired
        eval_time: 13m
        exp_samples:
          - {labels: '{alertname="HaystoreNoMasterLeads", namespace="a"}', value: 1}
      - expr: *fired
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HaystoreNoMasterLeads", namespace="a"}', value: 1}
          - {labels: '{alertname="HaystoreRoleAbsent", namespace="a", role="gateway"}', value: 1}
          - {labels: '{alertname="HaystoreMembersAbsent", namespace="a", group="master"}', value: 1}
    alert_rule_test:
      - alertname: HaystoreMembersAbsent
        eval_time: 20m
        exp_alerts:
          - exp_labels: {namespace: a, group: master}
            exp_annotations:
              summary: 2 voting members of the master group are not running
              read: docs/operations/troubleshooting.md#replace-a-member

  - name: A whole cluster disappears, beside a healthy one
    interval: 1m
    input_series:
      - {series: 'hay_role_info{namespace="b", role="master"}', values: 1x60}
      - {series: 'hay_role_info{namespace="b", role="volume-server"}', values: 1x60}
      - {series: 'hay_role_info{namespace="b", role="filer"}', values: 1x60}
      - {series: 'hay_role_info{namespace="b", role="gateway"}', values: 1x60}
      - {series: 'hay_leader{namespace="b", role="master"}', values: 1x60}
      - {series: 'hay_leader{namespace="b", role="filer"}', values: 1x60}
      - {series: 'hay_role_info{namespace="a", role="master"}', values: 1x9 stale}
      - {series: 'hay_role_info{namespace="a", role="volume-server"}', values: 1x9 stale}
      - {series: 'hay_role_info{namespace="a", role="filer"}', values: 1x9 stale}
      - {series: 'hay_role_info{namespace="a", role="gateway"}', values: 1x9 stale}
      - {series: 'hay_leader{namespace="a", role="master"}', values: 1x9 stale}
      - {series: 'hay_leader{namespace="a", role="filer"}', values: 1x9 stale}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="HaystoreNoMasterLeads", namespace="a"}', value: 1}
          - {labels: '{alertname="HaystoreNoFilerLeads", namespace="a"}', value: 1}
          - {labels: '{alertname="HaystoreRoleAbsent", namespace="a", role="master"}', value: 1}
          - {labels: '{alertname="HaystoreRoleAbsent", namespace="a", role="volume-server"}', value: 1}
          - {labels: '{alertname="HaystoreRoleAbsent", namespace="a", role="filer"}', value: 1}
          - {labels: '{alertname="HaystoreRoleAbsent", namespace="a", role="gateway"}', value: 1}

  - name: A rolling restart takes each pod away for two minutes
    interval: 1m
    input_series:
      - {series: 'hay_role_info{instance="master-0", role="master"}', values: 1x13 stale _ 1x60}
      - {series: 'hay_raft_voters{instance="master-0", group="master"}', values: 3x13 stale _ 3x60}
      - {series: 'hay_raft_is_voter{instance="master-0", group="master"}', values: 1x13 stale _ 1x60}
      - {series: 'hay_leader{instance="master-0", role="master"}', values: 1x13 stale _ 0x60}
      - {series: 'hay_role_info{instance="master-1", role="master"}', values: 1x11 stale _ 1x60}
      - {series: 'hay_raft_voters{instance="master-1", group="master"}', values: 3x11 stale _ 3x60}
      - {series: 'hay_raft_is_voter{instance="master-1", group="master"}', values: 1x11 stale _ 1x60}
      - {series: 'hay_leader{instance="master-1", role="master"}', values: 0x11 stale _ 0 1x60}
      - {series: 'hay_role_info{instance="master-2", role="master"}', values: 1x9 stale _ 1x60}
      - {series: 'hay_raft_voters{instance="master-2", group="master"}', values: 3x9 stale _ 3x60}
      - {series: 'hay_raft_is_voter{instance="master-2", group="master"}', values: 1x9 stale _ 1x60}
      - {series: 'hay_leader{instance="master-2", role="master"}', values: 0x9 stale _ 0x60}
      - {series: 'hay_role_info{role="volume-server"}', values: 1x9 stale _ 1x60}
      - {series: 'hay_role_info{role="filer"}', values: 1x9 stale _ 1x60}
      - {series: 'hay_role_info{role="gateway"}', values: 1x9 stale _ 1x60}
      - {series: 'hay_leader{role="filer"}', values: 1x9 stale _ 1x60}
      - {series: 'up{job="haystore"}', values: 1x9 stale 0 1x60}
      - {series: 'hay_raft_term{group="master"}', values: 5x14 7x60}
      - {series: 'hay_master_volume_servers{state="down"}', values: 0x9 1x7 0x60}
      - {series: 'hay_master_volumes_under_replicated', values: 0x9 4x7 0x60}
      - {series: 'hay_master_volumes_unreadable', values: 0x9 1 1 0x60}
      - {series: 'hay_filer_unreadable_volumes', values: 0x9 1 1 0x60}
      - {series: 'hay_http_requests_total{status="5xx"}', values: 0x10 3x60}
      - {series: 'hay_rpc_auth_failures_total', values: 2x9 stale _ 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: []

  - name: A filer that lost its disk runs again, but does not vote
    interval: 1m
    input_series:
      - *healthy0
      - *healthy1
      - *healthy2
      - *healthy3
      - *healthy4
      - *healthy5
      - {series: 'hay_raft_voters{group="filer"}', values: 3x60}
      - {series: 'hay_raft_is_voter{instance="filer-0", group="filer"}', values: 1x60}
      - {series: 'hay_raft_is_voter{instance="filer-1", group="filer"}', values: 1x60}
      - {series: 'hay_raft_is_voter{instance="filer-2", group="filer"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 9m
        exp_samples: []
      - expr: *fired
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HaystoreMembersAbsent", group="filer"}', value: 1}

  - name: Nothing is scraped
    interval: 1m
    input_series:
      - {series: 'up{job="other"}', values: 1x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 9m
        exp_samples: []
      - expr: *fired
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HaystoreMetricsAbsent"}', value: 1}

  - name: Backups stop after the first minute, and each later attempt is released when it fails
    interval: 1m
    input_series:
      - {series: 'hay_filer_backup_timestamp_seconds{namespace="never"}', values: 0x2300}
      - {series: 'hay_filer_backup_timestamp_seconds{namespace="kept"}', values: 60x1439 86400 60x1500}
      - {series: 'hay_filer_backup_timestamp_seconds{namespace="expired"}', values: 60x2160 0x800}
      - {series: 'hay_filer_backup_timestamp_seconds{namespace="daily"}', values: 60x1439 86400x1500}
    promql_expr_test:
      - expr: *fired
        eval_time: 36h
        exp_samples:
          - {labels: '{alertname="HaystoreMetricsAbsent"}', value: 1}
      - expr: *fired
        eval_time: 37h
        exp_samples:
          - {labels: '{alertname="HaystoreMetricsAbsent"}', value: 1}
          - {labels: '{alertname="HaystoreBackupOld", namespace="kept"}', value: 1}
          - {labels: '{alertname="HaystoreBackupOld", namespace="expired"}', value: 1}

  - name: Off-site copy
    interval: 1m
    input_series:
      - {series: 'hay_filer_offsite_overdue{namespace="outage"}', values: 0x5 1x55}
      - {series: 'hay_filer_offsite_overdue{namespace="brief"}', values: 1x5 0x55}
      - {series: 'hay_filer_offsite_overdue{namespace="lagging", instance="filer-0"}', values: 0x60}
      - {series: 'hay_filer_offsite_overdue{namespace="lagging", instance="filer-1"}', values: 1x60}
      - {series: 'hay_filer_offsite_url_missing{namespace="forgotten", instance="filer-0"}', values: 0x60}
      - {series: 'hay_filer_offsite_url_missing{namespace="forgotten", instance="filer-1"}', values: 1x60}
      - {series: 'hay_filer_offsite_url_missing{namespace="ended"}', values: 1x5 0x55}
      - {series: 'hay_filer_offsite_key_unconfirmed{namespace="unsaved"}', values: 1x60}
      - {series: 'hay_filer_offsite_key_unconfirmed{namespace="saved"}', values: 1x20 0x40}
      - {series: 'hay_filer_offsite_unreadable_contents{namespace="lost"}', values: 3x60}
      - {series: 'hay_filer_offsite_unreadable_contents{namespace="brief"}', values: 3x20 0x40}
      - {series: 'hay_filer_offsite_unfetched_contents{namespace="stalled"}', values: 90-1x10 80x50}
      - {series: 'hay_filer_offsite_unfetched_contents{namespace="fetching", instance="filer-0"}', values: 90-1x60}
      - {series: 'hay_filer_offsite_unfetched_contents{namespace="fetching", instance="filer-1"}', values: 0x60}
      - {series: 'hay_filer_offsite_unfetched_contents{namespace="brief"}', values: 5 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="HaystoreMetricsAbsent"}', value: 1}
          - {labels: '{alertname="HaystoreOffsiteCopyOverdue", namespace="outage"}', value: 1}
          - {labels: '{alertname="HaystoreOffsiteUrlMissing", namespace="forgotten", instance="filer-1"}', value: 1}
          - {labels: '{alertname="HaystoreOffsiteKeyUnconfirmed", namespace="unsaved"}', value: 1}
          - {labels: '{alertname="HaystoreOffsiteCopyIncomplete", namespace="lost"}', value: 1}
          - {labels: '{alertname="HaystoreOffsiteFetchStalled", namespace="stalled"}', value: 1}

  - name: Webhooks
    interval: 1m
    input_series:
      - {series: 'hay_filer_webhook_targets_failing{namespace="dead"}', values: 1x60}
      - {series: 'hay_filer_webhook_targets_failing{namespace="brief"}', values: 1x5 0x55}
      - {series: 'hay_filer_webhook_lag_seconds{namespace="slow"}', values: 4000x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="HaystoreMetricsAbsent"}', value: 1}
          - {labels: '{alertname="HaystoreWebhookFailing", namespace="dead"}', value: 1}
          - {labels: '{alertname="HaystoreWebhookFailing", namespace="slow"}', value: 1}

  - name: Metadata
    interval: 1m
    input_series:
      - *healthy0
      - *healthy1
      - *healthy2
      - *healthy3
      - *healthy4
      - *healthy5
      # A filer that is rebuilt within minutes, and a master that stays corrupt.
      - {series: 'hay_metadata_damaged{group="filer"}', values: 0x9 1x2 0x80}
      - {series: 'hay_metadata_last_recovery_timestamp_seconds{group="filer"}', values: 0x12 780x80}
      - {series: 'hay_metadata_damaged{group="master"}', values: 0x59 1x30}
      - {series: 'hay_gateway_backup_overdue', values: 0x49 1x40}
    promql_expr_test:
      - expr: *fired
        eval_time: 9m
        exp_samples: []
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HaystoreMetadataRecovered", group="filer"}', value: 1}
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="HaystoreMetadataDamaged", group="master"}', value: 1}
          - {labels: '{alertname="HaystoreScheduledBackupOverdue"}', value: 1}

  - name: Certificates
    interval: 1m
    input_series:
      - *healthy0
      - *healthy1
      - *healthy2
      - *healthy3
      - *healthy4
      - *healthy5
      - {series: 'hay_tls_certificate_expiry_timestamp_seconds{certificate="gateway"}', values: 608400x90}
      - {series: 'hay_tls_certificate_expiry_timestamp_seconds{certificate="internal"}', values: 2592000x90}
      # A brief failure, as during a renewal, and a lasting one.
      - {series: 'hay_tls_reload_failures_total{certificate="gateway"}', values: 0x9 2x80}
      - {series: 'hay_tls_reload_failures_total{certificate="internal"}', values: 0x60 60+60x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: []
      - expr: *fired
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="HaystoreCertificateExpires", certificate="gateway"}', value: 1}
          - {labels: '{alertname="HaystoreCertificateReloadFails", certificate="internal"}', value: 1}

  - name: One process misses the last step of a key rotation
    interval: 1m
    input_series:
      - *healthy0
      - *healthy1
      - *healthy2
      - *healthy3
      - *healthy4
      - *healthy5
      - {series: 'hay_cluster_key_steps{namespace="a", instance="first"}', values: 2x9 3x120}
      - {series: 'hay_cluster_key_steps{namespace="a", instance="last"}', values: 2x39 3x90}
      - {series: 'hay_cluster_key_steps{namespace="a", instance="missed"}', values: 2x130}
      - {series: 'hay_cluster_key_steps{namespace="b", instance="unrotated"}', values: 0x130}
    promql_expr_test:
      - expr: *fired
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="HaystoreClusterKeyOutdated", namespace="a", instance="missed"}', value: 1}

  - name: Each remaining fault starts after an hour
    interval: 1m
    input_series:
      - *healthy0
      - *healthy1
      - *healthy2
      - *healthy3
      - *healthy4
      - *healthy5
      - {series: 'up{job="haystore"}', values: 1x59 0x400}
      - {series: 'hay_raft_term{group="master"}', values: 5x59 5+5x400}
      - {series: 'hay_master_volume_servers{state="down"}', values: 0x59 1x400}
      - {series: 'hay_master_volumes_unreadable', values: 0x59 1x400}
      - {series: 'hay_filer_unreadable_volumes', values: 0x59 1x400}
      - {series: 'hay_master_volumes_under_replicated', values: 0x59 1x400}
      - {series: 'hay_master_volumes_divergent', values: 0x59 1x400}
      - {series: 'hay_master_storage_full', values: 0x59 1x400}
      - {series: 'hay_filer_storage_full', values: 0x59 1x400}
      - {series: 'hay_http_requests_total{namespace="a", status="5xx"}', values: 0x59 1+1x400}
      - {series: 'hay_volume_failed_total', values: 0x59 1x400}
      - {series: 'hay_volume_damaged_needles', values: 0x59 1x400}
      - {series: 'hay_filer_gc_blocked', values: 0x59 1x400}
      - {series: 'hay_gateway_orphans_excessive', values: 0x59 1x400}
      - {series: 'hay_filer_staged_bytes', values: 1000000x59 40000000x400}
      - {series: 'hay_gateway_master_keys_unusable', values: 0x59 1x400}
      - {series: 'hay_rpc_auth_failures_total', values: 0x59 1+1x400}
      - {series: 'hay_jobs_failing{name="packing"}', values: 0x59 1x400}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []
      - expr: *fired
        eval_time: 7h
        exp_samples:
          - {labels: '{alertname="HaystorePartDoesNotAnswer"}', value: 1}
          - {labels: '{alertname="HaystoreFrequentElections", group="master"}', value: 1}
          - {labels: '{alertname="HaystoreVolumeServersDown"}', value: 1}
          - {labels: '{alertname="HaystoreVolumesUnreadable"}', value: 1}
          - {labels: '{alertname="HaystoreDataUnreadable"}', value: 1}
          - {labels: '{alertname="HaystoreVolumesLackCopies"}', value: 1}
          - {labels: '{alertname="HaystoreCopiesDiffer"}', value: 1}
          - {labels: '{alertname="HaystoreVolumeServersAreFull"}', value: 1}
          - {labels: '{alertname="HaystoreFilerIsFull"}', value: 1}
          - {labels: '{alertname="HaystoreRequestsFail", namespace="a"}', value: 1}
          - {labels: '{alertname="HaystoreDiskFails"}', value: 1}
          - {labels: '{alertname="HaystoreDamageStays"}', value: 1}
          - {labels: '{alertname="HaystoreRoomDoesNotComeBack"}', value: 1}
          - {labels: '{alertname="HaystoreOrphansWasteSpace"}', value: 1}
          - {labels: '{alertname="HaystoreSmallFilesWait"}', value: 1}
          - {labels: '{alertname="HaystoreMasterKeyUnusable"}', value: 1}
          - {labels: '{alertname="HaystoreStrangersCall"}', value: 1}
          - {labels: '{alertname="HaystoreJobFails", name="packing"}', value: 1}

  - name: A volume is coded as 4+2, and then loses a disk every hour
    interval: 1m
    input_series:
      - *healthy0
      - *healthy1
      - *healthy2
      - *healthy3
      - *healthy4
      - *healthy5
      - {series: 'hay_master_coded_tolerated_failures{instance="follower"}', values: 0x240}
      - {series: 'hay_master_coded_tolerated_failures{instance="leader"}', values: 0x29 2x29 1x59 0x120}
      - {series: 'hay_master_coded_volumes{instance="leader", state="degraded"}', values: 0x59 1x119 0x60}
      - {series: 'hay_master_coded_volumes{instance="leader", state="unreadable"}', values: 0x179 1x60}
      - {series: 'hay_master_disks_failed{instance="leader"}', values: 0x59 1x59 2x59 3x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []
      - expr: *fired
        eval_time: 119m
        exp_samples:
          - {labels: '{alertname="HaystoreCodedVolumesDegraded"}', value: 1}
          - {labels: '{alertname="HaystoreDiskOutOfService"}', value: 1}
      - expr: *fired
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="HaystoreCodedVolumesDegraded"}', value: 1}
          - {labels: '{alertname="HaystoreDiskOutOfService"}', value: 1}
          - {labels: '{alertname="HaystoreCodedVolumesAtRisk"}', value: 1}
          - {labels: '{alertname="HaystoreCodedVolumesUnreadable"}', value: 1}

  - name: Lasting throttling and waits raise alerts, as does one lost record of the access log
    interval: 1m
    input_series:
      - *healthy0
      - *healthy1
      - *healthy2
      - *healthy3
      - *healthy4
      - *healthy5
      - {series: 'hay_tenant_requests_total{tenant="limited", tenant_id="1"}', values: 0+100x60}
      - {series: 'hay_tenant_throttled_total{tenant="limited", tenant_id="1"}', values: 0+50x60}
      - {series: 'hay_tenant_requests_total{tenant="burst", tenant_id="2"}', values: 0+100x60}
      - {series: 'hay_tenant_throttled_total{tenant="burst", tenant_id="2"}', values: 0+100x10 1000+5x49}
      - {series: 'hay_tenant_requests_total{tenant="idle", tenant_id="3"}', values: 9x60}
      - {series: 'hay_tenant_throttled_total{tenant="idle", tenant_id="3"}', values: 9x60}
      - {series: 'hay_tenant_requests_total{tenant="other"}', values: 0+100x60}
      - {series: 'hay_tenant_throttled_total{tenant="other"}', values: 0+100x60}
      - {series: 'hay_pool_wait_seconds{pool="requests", quantile="0.9"}', values: 2x60}
      - {series: 'hay_pool_wait_seconds{pool="spills", quantile="0.9"}', values: 2x10 0.1x49}
      - {series: 'hay_pool_wait_seconds{pool="spills", quantile="1"}', values: 2x60}
      - {series: 'hay_pool_wait_seconds{pool="rechunking", quantile="0.9"}', values: 30x60}
      - {series: 'hay_gateway_records_dropped_total{log="access"}', values: 0x29 1x30}
      - {series: 'hay_gateway_records_dropped_total{log="server"}', values: 0+100x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 14m
        exp_samples: []
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="HaystoreTenantThrottled", tenant="limited"}', value: 1}
          - {labels: '{alertname="HaystorePoolSaturated", pool="requests"}', value: 1}
          - {labels: '{alertname="HaystoreAccessLogDropsRecords", log="access"}', value: 1}

  - name: Disks and links fail partly, beside others that only stumble
    interval: 1m
    input_series:
      - *healthy0
      - *healthy1
      - *healthy2
      - *healthy3
      - *healthy4
      - *healthy5
      - {series: 'hay_raft_stand_downs_total{instance="a", cause="disk"}', values: 0x29 1x90}
      - {series: 'hay_raft_stand_downs_total{instance="a", cause="operator"}', values: 0x29 1x90}
      - {series: 'hay_raft_faulty_links{instance="a", cause="large_messages"}', values: 2x120}
      - {series: 'hay_raft_faulty_links{instance="a", cause="unreachable"}', values: 0x9 1x1 0x109}
      - {series: 'hay_raft_faulty_links{instance="b", cause="unreachable"}', values: 1x120}
      - {series: 'hay_master_volume_servers_suspected', values: 0x9 1x110}
      - {series: 'hay_gateway_takes_traffic{instance="a"}', values: 1x9 0x110}
      - {series: 'hay_gateway_takes_traffic{instance="b"}', values: 1x9 0 1x109}
      - {series: 'hay_disk_sync_pending_seconds{instance="a"}', values: 0+60x120}
      - {series: 'hay_disk_sync_pending_seconds{instance="b"}', values: 0x9 15 0x109}
      - {series: 'hay_disk_sync_latency_seconds{instance="a", role="filer"}', values: 0.3x120}
      - {series: 'hay_disk_sync_latency_seconds{instance="a", role="volume-server"}', values: 0.3x120}
      - {series: 'hay_disk_free_bytes{instance="fast"}', values: 1000-1x120}
      - {series: 'hay_disk_free_bytes{instance="slow"}', values: 9000-1x120}
      - {series: 'hay_disk_free_bytes{instance="tiered", tier="hot"}', values: 1000-1x120}
      - {series: 'hay_disk_free_bytes{instance="tiered", tier="warm"}', values: 1000-1x120}
    promql_expr_test:
      - expr: *fired
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="HaystoreLeaderStoodDown", instance="a", cause="disk"}', value: 1}
          - {labels: '{alertname="HaystoreLargeMessagesLost", instance="a", cause="large_messages"}', value: 1}
          - {labels: '{alertname="HaystoreLinkDown", instance="b", cause="unreachable"}', value: 1}
          - {labels: '{alertname="HaystoreReplicationFails"}', value: 1}
          - {labels: '{alertname="HaystoreGatewayCutOff", instance="a"}', value: 1}
          - {labels: '{alertname="HaystoreDiskHangs", instance="a"}', value: 1}
          - {labels: '{alertname="HaystoreDiskSlow", instance="a", role="filer"}', value: 1}
          - {labels: '{alertname="HaystoreDiskFillsUp", instance="fast"}', value: 1}
          - {labels: '{alertname="HaystoreDiskFillsUp", instance="tiered", tier="warm"}', value: 1}

  - name: Mirrors fall behind, fail and stop, beside one that recovers from each of these
    interval: 1m
    input_series:
      - *healthy0
      - *healthy1
      - *healthy2
      - *healthy3
      - *healthy4
      - *healthy5
      - {series: 'hay_mirror_lag_seconds{instance="recovers"}', values: 0+60x8 0x51}
      - {series: 'hay_mirror_failing_paths{instance="recovers"}', values: 1x8 0x51}
      - {series: 'up{job="haystore-mirror", instance="recovers", pod="old"}', values: 1x9 0 stale}
      - {series: 'up{job="haystore-mirror", instance="recovers", pod="new"}', values: _x12 0 1x47}
      - {series: 'hay_mirror_lag_seconds{instance="behind"}', values: 0+60x60}
      - {series: 'hay_mirror_failing_paths{instance="failing"}', values: 2x60}
      - {series: 'up{job="haystore-mirror", instance="stopped"}', values: 0x60}
      - {series: 'up{job="haystore-mirror", instance="restarts"}', values: 0x4 1x2 0x4 1x2 0x4 1x39}
      - {series: 'up{job="haystore-mirror", instance="pending"}', values: 1x9 stale}
    promql_expr_test:
      - expr: *fired
        eval_time: 9m
        exp_samples: []
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="HaystoreMirrorBehind", instance="behind"}', value: 1}
          - {labels: '{alertname="HaystoreMirrorPathsFailing", instance="failing"}', value: 1}
          - {labels: '{alertname="HaystoreMirrorStopped", instance="stopped"}', value: 1}
          - {labels: '{alertname="HaystoreMirrorStopped", instance="restarts"}', value: 1}
          - {labels: '{alertname="HaystoreMirrorStopped", instance="pending"}', value: 1}

  - name: A failover of PostgreSQL loses commits
    interval: 1m
    input_series:
      - *healthy0
      - *healthy1
      - *healthy2
      - *healthy3
      - *healthy4
      - *healthy5
      - {series: 'hay_filer_postgres_commits_lost{instance="filer-0"}', values: 0x9 1x10}
      - {series: 'hay_filer_postgres_commits_lost{instance="filer-1"}', values: 0x9 1x10}
    promql_expr_test:
      - expr: *fired
        eval_time: 9m
        exp_samples: []
      - expr: *fired
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="HaystoreCommitsLost"}', value: 1}
