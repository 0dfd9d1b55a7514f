# Prometheus alerts for one cluster, all of whose processes are scraped as the job "cairn".
# docs/guide/monitoring.md says what to do about each.
groups:
  - name: cairn
    rules:
      # Every gateway exports the health report of the whole cluster.
      - alert: CairnUnavailable
        expr: max(cairn_health{state="unavailable"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Requests to the cluster fail."

      - alert: CairnDegraded
        expr: max(cairn_health{state="degraded"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The cluster has been degraded for an hour."

      # NaN, which stands for an unknown tolerance, is not 0 either.
      - alert: CairnToleranceLow
        expr: count(cairn_tolerance_shortfall != 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster may survive fewer failures than it should."

      - alert: CairnDataLost
        expr: max(cairn_lost_chunks > 0)
        labels: {severity: critical}
        annotations:
          summary: "At least {{ $value }} chunks are lost."

      - alert: CairnMetadataDamaged
        expr: max(cairn_problems{kind="metadata-damaged"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The metadata of {{ $value }} disks is damaged."

      # The time is 0 if no backup has ever completed. The delay gives a new cluster a day for its first.
      - alert: CairnBackupMissing
        expr: count(time() - cairn_backup_last_success_timestamp_seconds > 86400)
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "No backup has completed in two days, or ever."

      - alert: CairnEventsDropped
        # Below cluster level 7, the first counter leaves out the events that a target has refused.
        expr: >
          max by (target) (increase(cairn_events_dropped_total[15m])) > 0
          or max by (target) (increase(cairn_events_refused_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Events for {{ $labels.target }} were dropped."

      # An event that fails is retried at least once a minute, for as long as its queue has space.
      - alert: CairnEventsFailing
        expr: sum by (target) (increase(cairn_events_failures_total[5m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Events for {{ $labels.target }} have been failing for 30 minutes."

      - alert: CairnInternalCertificateExpires
        expr: cairn_rpc_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The internal certificate of {{ $labels.instance }} expires within a week."

      - alert: CairnProcessDown
        expr: up{job="cairn"} == 0 or absent(up{job="cairn"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ or $labels.instance "Cairn" }} cannot be scraped.'

      - alert: CairnDiskDown
        expr: cairn_disk_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.instance }} has failed or hangs."

      # Every storage node reports on every group. One that is cut off from a working majority raises no alert.
      - alert: CairnGroupUnavailable
        expr: max by (group) (cairn_group_available) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Metadata group {{ $labels.group }} has no leader or no majority."

      - alert: CairnDiskFilling
        expr: cairn_chunk_disk_free_bytes / cairn_chunk_disk_capacity_bytes < 0.2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} has {{ $value | humanizePercentage }} free."

      - alert: CairnDiskFull
        expr: |
          cairn_disk_full == 1
          or increase(cairn_chunk_full_total[10m]) > 0
          or cairn_chunk_disk_free_bytes / cairn_chunk_disk_capacity_bytes < 0.03
        labels: {severity: critical}
        annotations:
          summary: "Disk {{ $labels.disk }} refuses data, or is about to."

      # Only disks with a separate metadata directory export these gauges.
      - alert: CairnMetadataDirectoryFilling
        expr: cairn_metadata_directory_free_bytes / cairn_metadata_directory_capacity_bytes < 0.2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The metadata directory of disk {{ $labels.disk }} has {{ $value | humanizePercentage }} free."

      - alert: CairnCorruptCopies
        expr: increase(cairn_chunk_corrupt_total[1h]) > 0 or increase(cairn_chunk_unreadable_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} had corrupt or unreadable chunks."

      # A former leader of an older release keeps exporting its last value, so only the current leader counts.
      - alert: CairnRepairStuck
        expr: |
          max by (group) (
            (cairn_repair_queue > 0) >= cairn_repair_queue offset 15m and on (instance, group) cairn_raft_leads == 1
          )
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunks of group {{ $labels.group }} lack copies, and their number is not falling."

      # 501 is what a client gets that asks for a feature that is not there. The operation "Own" covers health checks,
      # which can outnumber the clients' requests.
      - alert: CairnServerErrors
        expr: |
          sum by (instance) (rate(cairn_s3_requests_total{operation!="Own", status=~"5..", status!="501"}[5m]))
            / sum by (instance) (rate(cairn_s3_requests_total{operation!="Own"}[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests."

      - alert: CairnSlowDisk
        expr: histogram_quantile(0.9, rate(cairn_chunk_fsync_seconds_bucket[5m])) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A tenth of the fsyncs of disk {{ $labels.disk }} take over a second."

      - alert: CairnCertificateExpires
        expr: cairn_s3_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within a week."

      # The counter begins with the first loss, which increase() does not see.
      - alert: CairnAuditLinesDropped
        expr: |
          increase(cairn_audit_dropped_total[15m]) > 0
          or (cairn_audit_dropped_total > 0 unless cairn_audit_dropped_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} dropped audit lines for its {{ $labels.sink }}."

      - alert: CairnLogLinesDropped
        expr: increase(cairn_log_lines_dropped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} dropped log lines: its log is full or blocked."

      - alert: CairnTaskFailed
        expr: increase(cairn_task_panics_total[15m]) > 0 or cairn_task_stuck > 0
        labels: {severity: warning}
        annotations:
          summary: "The task {{ $labels.task }} on {{ $labels.instance }} has panicked or is stuck."

      # Every gateway exports the backlog of the whole cluster.
      - alert: CairnReplicationLagging
        expr: max by (target) (cairn_replication_lag_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Replication to {{ $labels.target }} is more than 15 minutes behind."

      - alert: CairnReplicationFailing
        expr: sum by (target) (max by (group, target) (cairn_replication_failed_entries)) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} versions could not be replicated to {{ $labels.target }}."

      - alert: CairnReplicationIncomplete
        expr: max by (target) (cairn_replication_incomplete_buckets) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} buckets need a resync to {{ $labels.target }}."
