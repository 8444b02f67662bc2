# SPDX-License-Identifier: Apache-2.0
# Prometheus alert rules for sennit. docs/operations/monitor.md explains how to install them.
#
# The labels job, namespace and cluster together identify a sennit cluster. One of them is
# enough to keep several clusters apart. The rules need a scrape interval of at most 1 minute.
groups:
  - name: sennit
    rules:
      # A target is a sennit server if its job says so, or if it recently returned sennit's
      # metrics. Other exporters in the same Prometheus do not cause sennit alerts.
      - record: sennit:up
        expr: |
          up{job=~".*sennit.*"}
          or (up and on (job, instance) present_over_time(sennit_build_info[1d]))

      # The servers define the limits that `sennit status` and the dashboard also use. To change
      # a limit for an alert, replace its scalar() with a number. Servers of version 0.4.0 report no
      # limits, and SennitWritesRefused must not be silent then.
      - record: sennit:threshold
        expr: |
          min by (name) (sennit_threshold)
          or label_replace(vector(0), "name", "errors_percent", "", "")

      # The other alerts need metrics, so they are silent when every server is down.
      - alert: SennitClusterDown
        expr: max by (job, namespace, cluster) (sennit:up) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Prometheus cannot scrape any server of {{ $labels.job }}.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitclusterdown

      # A lost majority affects many keyspaces, but is one incident. The alert therefore fires once
      # for each cluster, and the alerts for its consequences are silent meanwhile.
      - alert: SennitNoLeader
        expr: |
          sum by (job, namespace, cluster) (
            max by (job, namespace, cluster, keyspace) (sennit_shards_leaderless)
          ) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $value }} shard(s) of {{ $labels.job }} have no leader or no majority.
          description: >-
            Affected keyspaces:
            {{- range printf "{job=%q, namespace=%q, cluster=%q}"
            $labels.job $labels.namespace $labels.cluster
            | printf "max by (keyspace) (sennit_shards_leaderless%s) > 0"
            | query | sortByLabel "keyspace" }} {{ .Labels.keyspace }}{{ end }}
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitnoleader

      # The range of the rates must not exceed `for`, or the errors of a single failover would fire
      # the alert. SennitNoLeader covers NOLEADER and NOQUORUM until they have left that range.
      - alert: SennitWritesRefused
        expr: |
          sum by (job, namespace, cluster, keyspace) (
            rate(sennit_errors_total{code=~"FULL|READONLY|CLOCKSKEW"}[2m])
            or (
              rate(sennit_errors_total{code=~"NOLEADER|NOQUORUM"}[2m])
              unless on (job, namespace, cluster)
              present_over_time(ALERTS{alertname="SennitNoLeader", alertstate="firing"}[2m])
            )
          )
          / sum by (job, namespace, cluster, keyspace) (
            rate(sennit_request_duration_seconds_count[2m])
          )
          > scalar(sennit:threshold{name="errors_percent"}) / 100
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: >-
            Keyspace {{ $labels.keyspace }} refuses {{ $value | humanizePercentage }} of requests.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitwritesrefused

      # The metric is absent if the keyspace is not meant to tolerate a failure.
      - alert: SennitNoFailureTolerated
        expr: |
          min by (job, namespace, cluster, keyspace) (sennit_failures_tolerated) < 1
          unless on (job, namespace, cluster)
          ALERTS{alertname="SennitNoLeader", alertstate="firing"}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Keyspace {{ $labels.keyspace }} cannot tolerate another server failure.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitnofailuretolerated

      - alert: SennitDown
        expr: sennit:up == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Prometheus cannot scrape server {{ $labels.instance }}.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitdown

      # Replicas without a leader always lag, and SennitNoLeader reports them.
      - alert: SennitLagging
        expr: |
          max without (from) (sennit_replica_lag_seconds or sennit_multi_lag_seconds)
          > scalar(sennit:threshold{name="replica_lag_ms"}) / 1000
          unless sennit_shards_leaderless > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            Keyspace {{ $labels.keyspace }} on {{ $labels.instance }} is
            {{ $value | humanizeDuration }} behind.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitlagging

      # One failure changes the leader of many shards, so the rule counts the minutes in which
      # any leader changed. Leaders also move during a rolling restart. The rule is therefore
      # silent for 20 minutes after a server has started, unless a server keeps restarting.
      - alert: SennitUnstableLeader
        expr: |
          max by (job, namespace, cluster, keyspace) (
            sum_over_time(
              (sennit_leader_changes_total > bool sennit_leader_changes_total offset 1m)[15m:1m]
            )
          ) > 3
          unless on (job, namespace, cluster) (
            (time() - process_start_time_seconds < 20 * 60 and on (job, instance) sennit:up)
            unless on (job, namespace, cluster)
            (changes(process_start_time_seconds[20m]) > 2 and on (job, instance) sennit:up)
          )
        labels:
          severity: warning
        annotations:
          summary: >-
            Leaders of keyspace {{ $labels.keyspace }} changed in {{ $value }} of the last
            15 minutes.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitunstableleader

      - alert: SennitSlowDisk
        expr: |
          histogram_quantile(0.99, rate(sennit_wal_sync_duration_seconds_bucket[5m]))
          > scalar(sennit:threshold{name="sync_us"}) / 1e6
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            The p99 of log syncs on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitslowdisk

      # The trend counts only after two hours, because a new server first receives its data.
      - alert: SennitDiskFilling
        expr: |
          sennit_disk_free_bytes / sennit_disk_size_bytes
          < 1 - scalar(sennit:threshold{name="used_percent"}) / 100
          or (
            sennit_disk_free_bytes / sennit_disk_size_bytes
            and predict_linear(sennit_disk_free_bytes[6h], 24 * 3600) < 0
            and sennit_disk_free_bytes offset 2h
          )
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: >-
            The disk of {{ $labels.instance }} is filling up, and has
            {{ $value | humanizePercentage }} free.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitdiskfilling

      # A former primary often discards writes right after its restart. Prometheus then has no
      # earlier sample to compare with, so the second condition covers that case.
      - alert: SennitWritesDiscarded
        expr: |
          increase(sennit_discarded_writes_total[10m]) > 0
          or (
            sennit_discarded_writes_total > 0
            and on (job, instance) time() - process_start_time_seconds < 10 * 60
          )
        labels:
          severity: warning
        annotations:
          summary: >-
            Server {{ $labels.instance }} discarded writes to keyspace {{ $labels.keyspace }}
            after a failover.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitwritesdiscarded

      # A repair often takes less time than the interval between two scrapes.
      - alert: SennitCorruptReplica
        expr: sennit_replicas_unhealthy > 0 or increase(sennit_replicas_repaired_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Server {{ $labels.instance }} has or had a replica with corrupt data.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitcorruptreplica

      # Only the server that took a backup reports it, and the range covers that server's absence.
      # A cluster that has never been backed up does not have the metric.
      - alert: SennitBackupOld
        expr: |
          time() - max by (job, namespace, cluster) (
            max_over_time(sennit_backup_last_success_timestamp_seconds[14d])
          ) > 26 * 3600
          and on (job, namespace, cluster) sennit:up
        labels:
          severity: warning
        annotations:
          summary: The last backup of {{ $labels.job }} is {{ $value | humanizeDuration }} old.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitbackupold

      # Every server reports every job. A partitioned one misses reports, so take the minimum.
      # The failure that took the majority has often stopped the job's machine too.
      - alert: SennitBackupStopped
        expr: |
          min by (job, namespace, cluster, kind, name) (sennit_backup_report_age_seconds) > 60
          unless on (job, namespace, cluster)
          ALERTS{alertname="SennitNoLeader", alertstate="firing"}
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: >-
            The {{ $labels.kind }} {{ $labels.name }} has not reported for
            {{ $value | humanizeDuration }}.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitbackupstopped

      - alert: SennitBackupBehind
        expr: |
          (
            min by (job, namespace, cluster, kind, name) (sennit_backup_has_problem) == 1
            or min by (job, namespace, cluster, kind, name) (sennit_standby_lag_seconds)
            > scalar(sennit:threshold{name="job_lag_ms"}) / 1000
            or time() - max by (job, namespace, cluster, kind, name) (
              sennit_backup_restorable_timestamp_seconds
            ) > 3 * scalar(sennit:threshold{name="job_lag_ms"}) / 1000
          )
          unless on (job, namespace, cluster, kind, name) ALERTS{alertname="SennitBackupStopped"}
          unless on (job, namespace, cluster)
          ALERTS{alertname="SennitNoLeader", alertstate="firing"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The {{ $labels.kind }} {{ $labels.name }} lags or reports a problem.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitbackupbehind

      - alert: SennitBackupWarning
        expr: min by (job, namespace, cluster, kind, name) (sennit_backup_has_warning) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The {{ $labels.kind }} {{ $labels.name }} reports a warning.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitbackupwarning

      - alert: SennitBackupDiffers
        expr: min by (job, namespace, cluster, kind, name) (sennit_backup_has_difference) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The {{ $labels.kind }} {{ $labels.name }} has wrong or missing data.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitbackupdiffers

      - alert: SennitBackupUnverified
        expr: |
          min by (job, namespace, cluster, kind, name) (sennit_backup_verification_overdue) == 1
          unless on (job, namespace, cluster, kind, name)
          ALERTS{alertname=~"SennitBackup(Stopped|Behind|Differs)", alertstate="firing"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The {{ $labels.kind }} {{ $labels.name }} is overdue for verification.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitbackupunverified

      - alert: SennitRetentionNearLimit
        expr: |
          sennit_wal_retained_bytes
          >= sennit_wal_retained_limit_bytes *
          scalar(sennit:threshold{name="retention_percent"}) / 100
          and sennit_wal_retained_bytes > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} retains {{ $value | humanize1024 }}B of log for a backup or a
            standby, which is near the limit.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitretentionnearlimit

      # A stalled mirror cannot measure its lag, so the time since its last contact counts too.
      - alert: SennitMirrorBehind
        expr: |
          max by (job, namespace, cluster, keyspace) (sennit_mirror_last_contact_seconds)
          > scalar(sennit:threshold{name="job_lag_ms"}) / 1000
          or max by (job, namespace, cluster, keyspace) (sennit_mirror_lag_seconds)
          > scalar(sennit:threshold{name="job_lag_ms"}) / 1000
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: >-
            The mirror {{ $labels.keyspace }} is {{ $value | humanizeDuration }} behind its source.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitmirrorbehind

      - alert: SennitCertificateExpiring
        expr: |
          (sennit_certificate_expiry_timestamp_seconds - time()) / 86400
          and sennit_certificate_renewal_timestamp_seconds <= time()
        labels:
          severity: warning
        annotations:
          summary: >-
            The {{ $labels.use }} certificate of {{ $labels.instance }} expires in
            {{ $value | printf "%.1f" }} days.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitcertificateexpiring

      # A reload can fail briefly while a certificate and its key are copied one after the other.
      - alert: SennitReloadFailed
        expr: sennit_reload_failed == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            Server {{ $labels.instance }} cannot reload its {{ $labels.file }} files, and may fail
            to start with them.
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitreloadfailed

      # These are the problems that need an operator and that no other alert covers.
      - alert: SennitProblem
        expr: |
          max by (job, namespace, cluster, code) (
            sennit_problems{code=~"server_empty|writes_lost|tls_failure|link_broken|clock_wrong"}
            or sennit_problems{code=~"secrets_differ|audit_log_failing|region_replicas_missing"}
            or sennit_problems{code=~"job_settings_differ|backup_directory_unshared"}
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }} has the problem {{ $labels.code }}; see sennit status.'
          runbook_url: file:///usr/share/doc/sennit/operations/runbook.md#sennitproblem
