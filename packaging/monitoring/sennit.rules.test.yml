# SPDX-License-Identifier: Apache-2.0
# Tests for sennit.rules.yml. Run them with: promtool test rules sennit.rules.test.yml
#
# Each test lists all firing alerts, so an unexpected alert of another kind also fails the test.
# The clock starts at 0.
rule_files:
  - sennit.rules.yml
evaluation_interval: 1m
tests:
  - name: a healthy single server that was never backed up causes no alert
    interval: 1m
    input_series:
      - {series: 'up{job="sennit", instance="s1"}', values: 1x60}
      - {series: 'process_start_time_seconds{job="sennit", instance="s1"}', values: 0x60}
      - {series: 'sennit_shards_leaderless{job="sennit", instance="s1"}', values: 0x60}
      - {series: 'sennit_replica_lag_seconds{job="sennit", instance="s1"}', values: 0x60}
      - {series: 'sennit_leader_changes_total{job="sennit", instance="s1"}', values: 1x60}
      - {series: 'sennit_discarded_writes_total{job="sennit", instance="s1"}', values: 0x60}
      - {series: 'sennit_errors_total{job="sennit", instance="s1", code="FULL"}', values: 0x60}
      - {series: 'sennit_request_duration_seconds_count{job="sennit", instance="s1"}', values: 0x60}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS[1h])', eval_time: 1h, exp_samples: []}

  - name: a rolling restart causes no alert
    interval: 1m
    input_series:
      - {series: 'up{job="sennit", instance="s1"}', values: 1x29 0 0 1x40}
      - {series: 'up{job="sennit", instance="s2"}', values: 1x32 0 0 1x37}
      - {series: 'up{job="sennit", instance="s3"}', values: 1x35 0 0 1x34}
      - {series: 'process_start_time_seconds{job="sennit", instance="s1"}',
         values: 0x29 stale _ 1920x40}
      - {series: 'process_start_time_seconds{job="sennit", instance="s2"}',
         values: 0x32 stale _ 2100x37}
      - {series: 'process_start_time_seconds{job="sennit", instance="s3"}',
         values: 0x35 stale _ 2280x34}
      - {series: 'sennit_leader_changes_total{job="sennit", instance="s1"}',
         values: 9x29 stale _ 0+20x7 140x32}
      - {series: 'sennit_failures_tolerated{job="sennit", instance="s3"}',
         values: 1x29 0 0 1 0 0 1 stale _ 1x34}
      - {series: 'sennit_shards_leaderless{job="sennit", instance="s3"}', values: 0x29 2 0x41}
    promql_expr_test:
      - expr: 'count_over_time(ALERTS{alertstate="firing"}[2h])'
        eval_time: 72m
        exp_samples: []

  - name: SennitDown and SennitClusterDown concern only sennit's targets
    interval: 1m
    input_series:
      - {series: 'up{job="sennit-a", instance="s1"}', values: 1x20}
      - {series: 'up{job="sennit-a", instance="s2"}', values: 0x20}
      - {series: 'up{job="cache", instance="s3"}', values: 1 0x19}
      - {series: 'sennit_build_info{job="cache", instance="s3"}', values: 1 stale}
      - {series: 'up{job="node", instance="n1"}', values: 0x20}
    promql_expr_test:
      - expr: &firing >-
          count by (alertname, job, instance, keyspace, name) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="SennitClusterDown", job="cache"}', value: 1}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="SennitClusterDown", job="cache"}', value: 1}
          - {labels: '{alertname="SennitDown", job="cache", instance="s3"}', value: 1}
          - {labels: '{alertname="SennitDown", job="sennit-a", instance="s2"}', value: 1}

  - name: SennitNoLeader fires once per cluster, lists the keyspaces, and keeps namespaces apart
    interval: 1m
    input_series:
      - {series: 'sennit_threshold{name="replica_lag_ms"}', values: 10000x10}
      - {series: 'sennit_shards_leaderless{job="a", namespace="x", instance="s1", keyspace="k"}',
         values: 0 3x9}
      - {series: 'sennit_shards_leaderless{job="a", namespace="x", instance="s2", keyspace="k"}',
         values: 0 2x9}
      - {series: 'sennit_shards_leaderless{job="a", namespace="x", instance="s2", keyspace="j"}',
         values: 0 1x9}
      - {series: 'sennit_shards_leaderless{job="a", namespace="x", instance="s2", keyspace="ok"}',
         values: 0x10}
      - {series: 'sennit_shards_leaderless{job="a", namespace="y", instance="s3", keyspace="k"}',
         values: 0 1 0x8}
      - {series: 'sennit_replica_lag_seconds{job="a", namespace="x", instance="s1", keyspace="k"}',
         values: 0+60x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SennitNoLeader", job="a"}', value: 1}
    alert_rule_test:
      - alertname: SennitNoLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: a, namespace: x, severity: critical}
            exp_annotations:
              summary: 4 shard(s) of a have no leader or no majority.
              description: 'Affected keyspaces: j k'
              runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitnoleader

  - name: a lost majority causes one critical alert, also while the cluster recovers
    interval: 1m
    input_series:
      - {series: 'sennit_threshold{name="errors_percent"}', values: 1x30}
      - {series: 'up{job="sennit", instance="s1"}', values: 1x30}
      - {series: 'up{job="sennit", instance="s2"}', values: 1x2 0x14 1x12}
      - {series: 'up{job="sennit", instance="s3"}', values: 1x2 0x14 1x12}
      - {series: 'sennit_shards_leaderless{job="sennit", keyspace="(meta)"}',
         values: &outage 0x2 1x14 0x12}
      - {series: 'sennit_shards_leaderless{job="sennit", keyspace="a"}', values: *outage}
      - {series: 'sennit_shards_leaderless{job="sennit", keyspace="b"}', values: *outage}
      - {series: 'sennit_failures_tolerated{job="sennit", keyspace="a"}', values: 1x2 0x14 1x12}
      - {series: 'sennit_request_duration_seconds_count{job="sennit", keyspace="a"}',
         values: 0+100x30}
      - {series: 'sennit_errors_total{job="sennit", keyspace="a", code="NOLEADER"}',
         values: &errors 0x2 100+100x15 1600x11}
      # This keyspace of MODE primary still has its leader, but too few followers.
      - {series: 'sennit_request_duration_seconds_count{job="sennit", keyspace="c"}',
         values: 0+100x30}
      - {series: 'sennit_errors_total{job="sennit", keyspace="c", code="NOQUORUM"}',
         values: *errors}
      - {series: 'sennit_backup_report_age_seconds{job="sennit", name="b"}',
         values: 3x2 63+60x15 3x11}
    promql_expr_test:
      - expr: &fired_by_severity >-
          count by (alertname, severity, keyspace)
          (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="SennitNoLeader", severity="critical"}', value: 1}
          - {labels: '{alertname="SennitDown", severity="warning"}', value: 2}

  - name: SennitNoLeader hides neither a full disk nor the problems of another cluster
    interval: 1m
    input_series:
      - {series: 'sennit_shards_leaderless{job="a", keyspace="k"}', values: 1x10}
      - {series: 'sennit_request_duration_seconds_count{job="a", keyspace="full"}',
         values: 0+100x10}
      - {series: 'sennit_errors_total{job="a", keyspace="full", code="FULL"}', values: 0+100x10}
      - {series: 'sennit_request_duration_seconds_count{job="b", keyspace="k"}', values: 0+100x10}
      - {series: 'sennit_errors_total{job="b", keyspace="k", code="NOQUORUM"}', values: 0+100x10}
      - {series: 'sennit_backup_report_age_seconds{job="b", name="b"}', values: 3+60x10}
    promql_expr_test:
      - expr: *fired_by_severity
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SennitNoLeader", severity="critical"}', value: 1}
          - {labels: '{alertname="SennitWritesRefused", severity="critical", keyspace="full"}',
             value: 1}
          - {labels: '{alertname="SennitWritesRefused", severity="critical", keyspace="k"}',
             value: 1}
          - {labels: '{alertname="SennitBackupStopped", severity="critical"}', value: 1}

  - name: SennitWritesRefused ignores one failover, rare errors and the errors of clients
    interval: 15s
    input_series:
      - {series: 'sennit_threshold{name="errors_percent"}', values: 1x40}
      - {series: 'sennit_request_duration_seconds_count{job="a", keyspace="k"}', values: 0+1000x40}
      - {series: 'sennit_errors_total{job="a", keyspace="k", code="FULL"}', values: 0+20x40}
      - {series: 'sennit_request_duration_seconds_count{job="b", keyspace="k"}', values: 0+1000x40}
      - {series: 'sennit_errors_total{job="b", keyspace="k", code="NOQUORUM"}', values: 0+5x40}
      - {series: 'sennit_errors_total{job="b", keyspace="k", code="WRONGTYPE"}', values: 0+500x40}
      - {series: 'sennit_errors_total{job="b", keyspace="k", code="NOLEADER"}', values: 0x7 900x32}
    promql_expr_test:
      - {expr: *firing, eval_time: 2m, exp_samples: []}
      - expr: &fired >-
          count by (alertname, job, instance, keyspace)
          (count_over_time(ALERTS{alertstate="firing"}[2d]))
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SennitWritesRefused", job="a", keyspace="k"}', value: 1}

  - name: SennitNoFailureTolerated uses the lowest value of each cluster
    interval: 1m
    input_series:
      - {series: 'sennit_failures_tolerated{job="a", instance="s1", keyspace="k"}', values: 1x10}
      - {series: 'sennit_failures_tolerated{job="a", instance="s2", keyspace="k"}', values: 0x10}
      - {series: 'sennit_failures_tolerated{job="b", instance="s3", keyspace="k"}', values: 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SennitNoFailureTolerated", job="a", keyspace="k"}', value: 1}

  - name: SennitLagging covers followers and MODE multi
    interval: 1m
    input_series:
      - {series: 'sennit_threshold{name="replica_lag_ms"}', values: 10000x5}
      - {series: 'sennit_replica_lag_seconds{instance="s1", keyspace="k"}', values: 11x5}
      - {series: 'sennit_replica_lag_seconds{instance="s2", keyspace="k"}', values: 9x5}
      - {series: 'sennit_multi_lag_seconds{instance="s2", keyspace="m", from="s1"}', values: 20x5}
      - {series: 'sennit_multi_lag_seconds{instance="s2", keyspace="m", from="s3"}', values: 30x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="SennitLagging", instance="s1", keyspace="k"}', value: 1}
          - {labels: '{alertname="SennitLagging", instance="s2", keyspace="m"}', value: 1}

  - name: SennitUnstableLeader reports repeated changes and crash loops, but not one failover
    interval: 1m
    input_series:
      - {series: 'sennit_leader_changes_total{job="repeated"}', values: 0x30 1 1 2 2 3 3 4x3}
      - {series: 'sennit_leader_changes_total{job="thrice"}', values: 0x30 1 1 2 2 3x5}
      - {series: 'sennit_leader_changes_total{job="many-shards"}', values: 0x30 300x9}
      - {series: 'sennit_leader_changes_total{job="sennit-crashing"}', values: 0x30 1+1x9}
      - {series: 'up{job="sennit-crashing", instance="s1"}', values: 1x40}
      - {series: 'process_start_time_seconds{job="sennit-crashing", instance="s1"}',
         values: 0x30 1860+60x9}
    promql_expr_test:
      - expr: *fired
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="SennitUnstableLeader", job="repeated"}', value: 1}
          - {labels: '{alertname="SennitUnstableLeader", job="sennit-crashing"}', value: 1}

  - name: SennitSlowDisk needs more than 1 % of syncs above the limit
    interval: 1m
    input_series:
      - {series: 'sennit_threshold{name="sync_us"}', values: 102400x12}
      - {series: 'sennit_wal_sync_duration_seconds_bucket{job="a", le="0.1024"}', values: 0+98x12}
      - {series: 'sennit_wal_sync_duration_seconds_bucket{job="a", le="0.2048"}', values: 0+100x12}
      - {series: 'sennit_wal_sync_duration_seconds_bucket{job="a", le="+Inf"}', values: 0+100x12}
      - {series: 'sennit_wal_sync_duration_seconds_bucket{job="b", le="0.0512"}', values: 0x12}
      - {series: 'sennit_wal_sync_duration_seconds_bucket{job="b", le="0.1024"}', values: 0+100x12}
      - {series: 'sennit_wal_sync_duration_seconds_bucket{job="b", le="+Inf"}', values: 0+100x12}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="SennitSlowDisk", job="a"}', value: 1}

  - name: SennitDiskFilling reports little free space, and a trend after two hours
    interval: 1m
    input_series:
      - {series: 'sennit_threshold{name="used_percent"}', values: 90x150}
      - {series: 'sennit_disk_size_bytes{instance="low"}', values: 10000x150}
      - {series: 'sennit_disk_free_bytes{instance="low"}', values: 900x150}
      - {series: 'sennit_disk_size_bytes{instance="fast"}', values: 10000x150}
      - {series: 'sennit_disk_free_bytes{instance="fast"}', values: 9000-10x150}
      - {series: 'sennit_disk_size_bytes{instance="slow"}', values: 10000x150}
      - {series: 'sennit_disk_free_bytes{instance="slow"}', values: 9000-1x150}
    promql_expr_test:
      - {expr: *firing, eval_time: 29m, exp_samples: []}
      - expr: *firing
        eval_time: 149m
        exp_samples:
          - {labels: '{alertname="SennitDiskFilling", instance="low"}', value: 1}
      - expr: *firing
        eval_time: 150m
        exp_samples:
          - {labels: '{alertname="SennitDiskFilling", instance="low"}', value: 1}
          - {labels: '{alertname="SennitDiskFilling", instance="fast"}', value: 1}

  - name: SennitWritesDiscarded also fires for a server that returns after a long outage
    interval: 1m
    input_series:
      - {series: 'sennit_discarded_writes_total{instance="running"}', values: 0x19 4x20}
      - {series: 'sennit_discarded_writes_total{instance="returned"}', values: 0 stale _x18 4x20}
      - {series: 'process_start_time_seconds{instance="returned"}', values: 0 stale _x18 1190x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="SennitWritesDiscarded", instance="running"}', value: 1}
          - {labels: '{alertname="SennitWritesDiscarded", instance="returned"}', value: 1}
      - {expr: *firing, eval_time: 32m, exp_samples: []}

  - name: SennitCorruptReplica also fires after a quick repair
    interval: 1m
    input_series:
      - {series: 'sennit_replicas_unhealthy{instance="waiting"}', values: 0x19 1x5 0x20}
      - {series: 'sennit_replicas_repaired_total{instance="quick"}', values: 0x19 1x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="SennitCorruptReplica", instance="waiting"}', value: 1}
          - {labels: '{alertname="SennitCorruptReplica", instance="quick"}', value: 1}
      - {expr: *firing, eval_time: 32m, exp_samples: []}

  - name: SennitBackupOld uses the newest backup of each cluster, also after a restart
    interval: 1m
    input_series:
      - {series: 'up{job="sennit-old"}', values: 1x10}
      - {series: 'sennit_backup_last_success_timestamp_seconds{job="sennit-old"}',
         values: -93300 stale}
      - {series: 'up{job="sennit-new"}', values: 1x10}
      - {series: 'sennit_backup_last_success_timestamp_seconds{job="sennit-new", instance="s1"}',
         values: -200000x10}
      - {series: 'sennit_backup_last_success_timestamp_seconds{job="sennit-new", instance="s2"}',
         values: -3600x10}
      - {series: 'sennit_backup_last_success_timestamp_seconds{job="sennit-deleted"}',
         values: -200000 stale}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SennitBackupOld", job="sennit-old"}', value: 1}

  - name: SennitBackupStopped fires alone for a dead job, but not for a partitioned server
    interval: 1m
    input_series:
      - {series: 'sennit_threshold{name="job_lag_ms"}', values: 60000x15}
      - {series: 'sennit_backup_report_age_seconds{name="dead"}', values: 3+60x15}
      - {series: 'sennit_backup_restorable_timestamp_seconds{name="dead"}', values: 0x15}
      - {series: 'sennit_backup_report_age_seconds{name="alive", instance="s1"}', values: 3x15}
      - {series: 'sennit_backup_report_age_seconds{name="alive", instance="s2"}', values: 3+60x15}
      - {series: 'sennit_backup_report_age_seconds{name="restarted"}', values: 3 3 63 3x12}
    promql_expr_test:
      - {expr: *firing, eval_time: 2m, exp_samples: []}
      - expr: *firing
        eval_time: 3m
        exp_samples: &dead
          - {labels: '{alertname="SennitBackupStopped", name="dead"}', value: 1}
      - {expr: *firing, eval_time: 15m, exp_samples: *dead}

  - name: SennitBackupBehind fires for a job that runs, but lags or fails
    interval: 1m
    input_series:
      - {series: 'sennit_threshold{name="job_lag_ms"}', values: 60000x15}
      - {series: 'sennit_backup_restorable_timestamp_seconds{name="current"}', values: 0+60x12}
      - {series: 'sennit_backup_restorable_timestamp_seconds{name="stuck"}', values: 0x12}
      - {series: 'sennit_standby_lag_seconds{name="slow"}', values: 0 90x11}
      - {series: 'sennit_backup_has_problem{name="failing"}', values: 0 1x11}
      - {series: 'sennit_backup_has_problem{name="brief"}', values: 0 1 1 0x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SennitBackupBehind", name="stuck"}', value: 1}
          - {labels: '{alertname="SennitBackupBehind", name="slow"}', value: 1}
          - {labels: '{alertname="SennitBackupBehind", name="failing"}', value: 1}

  - name: SennitBackupDiffers fires alone, and SennitBackupUnverified for a slow verification
    interval: 1m
    input_series:
      - {series: 'sennit_backup_has_difference{name="wrong"}', values: 1x10}
      - {series: 'sennit_backup_verification_overdue{name="wrong"}', values: 1x10}
      - {series: 'sennit_backup_has_difference{name="slow"}', values: 0x10}
      - {series: 'sennit_backup_verification_overdue{name="slow"}', values: 1x10}
      - {series: 'sennit_backup_verification_overdue{name="fine"}', values: 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="SennitBackupDiffers", name="wrong"}', value: 1}
          - {labels: '{alertname="SennitBackupUnverified", name="slow"}', value: 1}

  - name: SennitBackupWarning fires while a job reports a warning
    interval: 1m
    input_series:
      - {series: 'sennit_backup_has_warning{name="gap"}', values: 0 1x3 0x3}
      - {series: 'sennit_backup_has_warning{name="fine"}', values: 0x8}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="SennitBackupWarning", name="gap"}', value: 1}
      - {expr: *firing, eval_time: 7m, exp_samples: []}

  - name: SennitRetentionNearLimit fires before the limit, and not without a job
    interval: 1m
    input_series:
      - {series: 'sennit_threshold{name="retention_percent"}', values: 75x5}
      - {series: 'sennit_wal_retained_bytes{instance="s1"}', values: 500+100x5}
      - {series: 'sennit_wal_retained_limit_bytes{instance="s1"}', values: 1000x5}
      - {series: 'sennit_wal_retained_bytes{instance="s2"}', values: 0x5}
      - {series: 'sennit_wal_retained_limit_bytes{instance="s2"}', values: 0x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m, exp_samples: []}
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="SennitRetentionNearLimit", instance="s1"}', value: 1}

  - name: SennitMirrorBehind fires for a stalled or lagging mirror, but not for a short outage
    interval: 1m
    input_series:
      - {series: 'sennit_threshold{name="job_lag_ms"}', values: 60000x15}
      - {series: 'sennit_mirror_last_contact_seconds{keyspace="stalled"}', values: 3+60x9}
      - {series: 'sennit_mirror_lag_seconds{keyspace="stalled"}', values: 0x9}
      - {series: 'sennit_mirror_last_contact_seconds{keyspace="slow"}', values: 0x9}
      - {series: 'sennit_mirror_lag_seconds{keyspace="slow"}', values: 0 90x8}
      - {series: 'sennit_mirror_last_contact_seconds{keyspace="brief"}', values: 3 3 63 3x6}
    promql_expr_test:
      - {expr: *firing, eval_time: 2m, exp_samples: []}
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="SennitMirrorBehind", keyspace="stalled"}', value: 1}
          - {labels: '{alertname="SennitMirrorBehind", keyspace="slow"}', value: 1}

  - name: SennitCertificateExpiring fires before and after the expiry, until the renewal
    interval: 1m
    input_series:
      - {series: 'sennit_certificate_expiry_timestamp_seconds{instance="s1", use="server"}',
         values: 1209900x9 9000000x10}
      - {series: 'sennit_certificate_expiry_timestamp_seconds{instance="s1", use="authority"}',
         values: 9000000x20}
      - {series: 'sennit_certificate_expiry_timestamp_seconds{instance="s2", use="authority"}',
         values: 9000000x14 60x5}
      - {series: 'sennit_certificate_renewal_timestamp_seconds{instance="s1", use="server"}',
         values: 330x9 8000000x10}
      - {series: 'sennit_certificate_renewal_timestamp_seconds{instance="s2", use="authority"}',
         values: 8000000x14 30x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SennitCertificateExpiring", instance="s1"}', value: 1}
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="SennitCertificateExpiring", instance="s2"}', value: 1}

  - name: SennitCertificateExpiring waits until the renewal of a six-day certificate is overdue
    interval: 1m
    input_series:
      - {series: 'sennit_certificate_expiry_timestamp_seconds{instance="s1", use="peer"}',
         values: 104280x20}
      - {series: 'sennit_certificate_renewal_timestamp_seconds{instance="s1", use="peer"}',
         values: 600x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SennitCertificateExpiring", instance="s1"}', value: 1}

  - name: SennitReloadFailed ignores a failure that the next reload fixes
    interval: 1m
    input_series:
      - {series: 'sennit_reload_failed{instance="brief", file="tls"}', values: 0 1 1 0x12}
      - {series: 'sennit_reload_failed{instance="lasting", file="tls"}', values: 0 1x9 0x4}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SennitReloadFailed", instance="lasting"}', value: 1}
      - {expr: *firing, eval_time: 11m, exp_samples: []}

  - name: SennitProblem fires once for a lasting problem, but not for a drain
    interval: 1m
    input_series:
      - {series: 'sennit_problems{job="a", instance="s1", code="writes_lost"}', values: 1x10}
      - {series: 'sennit_problems{job="a", instance="s2", code="writes_lost"}', values: 1x10}
      - {series: 'sennit_problems{job="b", code="link_broken"}', values: 1x5 0x4}
      - {series: 'sennit_problems{job="c", code="server_draining"}', values: 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SennitProblem", job="a"}', value: 1}
