# promtool test rules docker/alerts_test.yml. Samples are a minute apart; a case without exp_alerts expects none.
rule_files: [alerts.yml]
tests:
  - name: a restart is no outage
    interval: 1m
    input_series:
      - {series: 'up{job="cairn",instance="a"}', values: 1 0 1 0x9}
    alert_rule_test:
      - {alertname: CairnProcessDown, eval_time: 1m}
      - alertname: CairnProcessDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: cairn, instance: a}
            exp_annotations: {summary: "a cannot be scraped."}

  - name: nothing is scraped
    interval: 1m
    input_series: []
    alert_rule_test:
      - alertname: CairnProcessDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: cairn}
            exp_annotations: {summary: "Cairn cannot be scraped."}

  - name: one disk fails, then a second, and the leader is left alone
    interval: 1m
    input_series:
      - {series: 'cairn_disk_up{instance="a",disk="x"}', values: 1x20}
      - {series: 'cairn_disk_up{instance="a",disk="y"}', values: 1x9 0x10}
      - {series: 'cairn_disk_up{instance="a",disk="z"}', values: 0x20}
      - {series: 'cairn_group_available{instance="a",group="1"}', values: 1x9 0x10}
    alert_rule_test:
      - alertname: CairnDiskDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, disk: z}
            exp_annotations: {summary: "Disk z of a has failed or hangs."}
      - {alertname: CairnGroupUnavailable, eval_time: 9m}
      - alertname: CairnGroupUnavailable
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, group: "1"}
            exp_annotations: {summary: "Metadata group 1 has no leader or no majority."}

  - name: one node is cut off from the majority, which fails later
    interval: 1m
    input_series:
      - {series: 'cairn_group_available{instance="a",group="1"}', values: 0x20}
      - {series: 'cairn_group_available{instance="b",group="1"}', values: 1x9 stale}
    alert_rule_test:
      - {alertname: CairnGroupUnavailable, eval_time: 9m}
      - alertname: CairnGroupUnavailable
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, group: "1"}
            exp_annotations: {summary: "Metadata group 1 has no leader or no majority."}

  - name: disks fill
    interval: 1m
    input_series:
      - {series: 'cairn_chunk_disk_free_bytes{disk="x"}', values: 50x19 10x19 2x9}
      - {series: 'cairn_chunk_disk_capacity_bytes{disk="x"}', values: 100x50}
      - {series: 'cairn_chunk_full_total{disk="y"}', values: 0x39 1x9}
      - {series: 'cairn_disk_full{disk="z"}', values: 0x39 1x9}
    alert_rule_test:
      - {alertname: CairnDiskFilling, eval_time: 19m}
      - alertname: CairnDiskFilling
        eval_time: 39m
        exp_alerts:
          - exp_labels: {severity: warning, disk: x}
            exp_annotations: {summary: "Disk x has 10% free."}
      - {alertname: CairnDiskFull, eval_time: 39m}
      - alertname: CairnDiskFull
        eval_time: 42m
        exp_alerts:
          - exp_labels: {severity: critical, disk: x}
            exp_annotations: {summary: "Disk x refuses data, or is about to."}
          - exp_labels: {severity: critical, disk: y}
            exp_annotations: {summary: "Disk y refuses data, or is about to."}
          - exp_labels: {severity: critical, disk: z}
            exp_annotations: {summary: "Disk z refuses data, or is about to."}

  - name: a metadata directory fills
    interval: 1m
    input_series:
      - {series: 'cairn_metadata_directory_free_bytes{disk="x"}', values: 20x19 10x19 50x9}
      - {series: 'cairn_metadata_directory_capacity_bytes{disk="x"}', values: 100x50}
    alert_rule_test:
      - {alertname: CairnMetadataDirectoryFilling, eval_time: 34m}
      - alertname: CairnMetadataDirectoryFilling
        eval_time: 39m
        exp_alerts:
          - exp_labels: {severity: warning, disk: x}
            exp_annotations: {summary: "The metadata directory of disk x has 10% free."}
      - {alertname: CairnMetadataDirectoryFilling, eval_time: 42m}

  - name: copies rot
    interval: 1m
    input_series:
      - {series: 'cairn_chunk_corrupt_total{disk="x"}', values: 0x4 1x80}
      - {series: 'cairn_chunk_unreadable_total{disk="y"}', values: 0x4 1x80}
    alert_rule_test:
      - alertname: CairnCorruptCopies
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, disk: x}
            exp_annotations: {summary: "Disk x had corrupt or unreadable chunks."}
          - exp_labels: {severity: warning, disk: y}
            exp_annotations: {summary: "Disk y had corrupt or unreadable chunks."}
      - {alertname: CairnCorruptCopies, eval_time: 70m}

  - name: a queue that stands still, one that shrinks, and one of a former leader
    interval: 1m
    input_series:
      - {series: 'cairn_repair_queue{instance="a",group="1"}', values: 7x60}
      - {series: 'cairn_repair_queue{instance="a",group="2"}', values: 900-1x60}
      - {series: 'cairn_repair_queue{instance="a",group="3"}', values: 7x60}
      - {series: 'cairn_raft_leads{instance="a",group="1",disk="x"}', values: 1x60}
      - {series: 'cairn_raft_leads{instance="a",group="2",disk="x"}', values: 1x60}
      - {series: 'cairn_raft_leads{instance="a",group="3",disk="x"}', values: 0x60}
    alert_rule_test:
      - alertname: CairnRepairStuck
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, group: "1"}
            exp_annotations: {summary: "7 chunks of group 1 lack copies, and their number is not falling."}

  - name: NotImplemented is no failure
    interval: 1m
    input_series:
      - {series: 'cairn_s3_requests_total{instance="a",status="200"}', values: 0+60x20}
      - {series: 'cairn_s3_requests_total{instance="a",status="501"}', values: 0+30x20}
      - {series: 'cairn_s3_requests_total{instance="a",status="503"}', values: 0+10x20}
    alert_rule_test:
      - alertname: CairnServerErrors
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations: {summary: "a fails 10% of its requests."}

  - name: a slow disk beside a fast one
    interval: 1m
    input_series:
      - {series: 'cairn_chunk_fsync_seconds_bucket{disk="x",le="1"}', values: 0+5x20}
      - {series: 'cairn_chunk_fsync_seconds_bucket{disk="x",le="5"}', values: 0+10x20}
      - {series: 'cairn_chunk_fsync_seconds_bucket{disk="x",le="+Inf"}', values: 0+10x20}
      - {series: 'cairn_chunk_fsync_seconds_bucket{disk="y",le="1"}', values: 0+10x20}
      - {series: 'cairn_chunk_fsync_seconds_bucket{disk="y",le="+Inf"}', values: 0+10x20}
    alert_rule_test:
      - alertname: CairnSlowDisk
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, disk: x}
            exp_annotations: {summary: "A tenth of the fsyncs of disk x take over a second."}

  - name: certificates of six days and of eight
    interval: 1m
    input_series:
      - {series: 'cairn_s3_tls_certificate_expiry_timestamp_seconds{instance="a"}', values: 518400x20}
      - {series: 'cairn_s3_tls_certificate_expiry_timestamp_seconds{instance="b"}', values: 691200x20}
    alert_rule_test:
      - alertname: CairnCertificateExpires
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "A certificate of a expires within a week."}

  - name: the first loss is seen, and a later one
    interval: 1m
    input_series:
      - {series: 'cairn_audit_dropped_total{instance="a",sink="file"}', values: _x20 3x29 4x9}
    alert_rule_test:
      - alertname: CairnAuditLinesDropped
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, sink: file}
            exp_annotations: {summary: "a dropped audit lines for its file."}
      - {alertname: CairnAuditLinesDropped, eval_time: 45m}
      - alertname: CairnAuditLinesDropped
        eval_time: 52m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, sink: file}
            exp_annotations: {summary: "a dropped audit lines for its file."}

  - name: a log volume is full for a while
    interval: 1m
    input_series:
      - {series: 'cairn_log_lines_dropped_total{instance="a"}', values: 0x20 7x30}
    alert_rule_test:
      - alertname: CairnLogLinesDropped
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "a dropped log lines: its log is full or blocked."}
      - {alertname: CairnLogLinesDropped, eval_time: 45m}

  - name: one task panics, and another is stuck for a while
    interval: 1m
    input_series:
      - {series: 'cairn_task_panics_total{instance="a",task="scrub"}', values: 0x2 1x20}
      - {series: 'cairn_task_stuck{instance="b",task="repair"}', values: 1x5 0x17}
    alert_rule_test:
      - alertname: CairnTaskFailed
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, task: scrub}
            exp_annotations: {summary: "The task scrub on a has panicked or is stuck."}
          - exp_labels: {severity: warning, instance: b, task: repair}
            exp_annotations: {summary: "The task repair on b has panicked or is stuck."}
      - {alertname: CairnTaskFailed, eval_time: 20m}

  - name: one target falls behind, as two gateways report, and another recovers
    interval: 1m
    input_series:
      - {series: 'cairn_replication_lag_seconds{instance="a",group="1",target="far"}', values: 0+60x30}
      - {series: 'cairn_replication_lag_seconds{instance="a",group="1",target="near"}', values: 0+60x5 0x25}
      - {series: 'cairn_replication_failed_entries{instance="a",group="1",target="far"}', values: 3x30}
      - {series: 'cairn_replication_failed_entries{instance="b",group="1",target="far"}', values: 3x30}
      - {series: 'cairn_replication_failed_entries{instance="a",group="1",target="near"}', values: 2x5 0x25}
      - {series: 'cairn_replication_incomplete_buckets{instance="a",target="far"}', values: 2x30}
      - {series: 'cairn_replication_incomplete_buckets{instance="a",target="near"}', values: 1x5 0x25}
    alert_rule_test:
      - {alertname: CairnReplicationLagging, eval_time: 15m}
      - alertname: CairnReplicationLagging
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, target: far}
            exp_annotations: {summary: "Replication to far is more than 15 minutes behind."}
      - alertname: CairnReplicationFailing
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, target: far}
            exp_annotations: {summary: "3 versions could not be replicated to far."}
      - alertname: CairnReplicationIncomplete
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, target: far}
            exp_annotations: {summary: "2 buckets need a resync to far."}

  - name: the tolerance becomes unknown, then requests fail, and chunks turn out to be lost
    interval: 1m
    input_series:
      - {series: 'cairn_health{instance="a",state="degraded"}', values: 0x9 1x69 0x10}
      - {series: 'cairn_health{instance="a",state="unavailable"}', values: 0x79 1x10}
      - {series: 'cairn_tolerance_shortfall{instance="a"}', values: 0x19 NaN+0x70}
      - {series: 'cairn_lost_chunks{instance="a"}', values: 0x9 NaN+0x69 13x10}
      - {series: 'cairn_problems{instance="a",kind="metadata-damaged"}', values: 1x2 0x9 2x20}
    alert_rule_test:
      - {alertname: CairnDegraded, eval_time: 60m}
      - alertname: CairnDegraded
        eval_time: 75m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The cluster has been degraded for an hour."}
      - {alertname: CairnUnavailable, eval_time: 75m}
      - alertname: CairnUnavailable
        eval_time: 85m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "Requests to the cluster fail."}
      - {alertname: CairnToleranceLow, eval_time: 19m}
      - alertname: CairnToleranceLow
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The cluster may survive fewer failures than it should."}
      - {alertname: CairnDataLost, eval_time: 75m}
      - alertname: CairnDataLost
        eval_time: 85m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "At least 13 chunks are lost."}
      - {alertname: CairnMetadataDamaged, eval_time: 8m}
      - alertname: CairnMetadataDamaged
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "The metadata of 2 disks is damaged."}

  - name: no backup ever completes
    interval: 5m
    input_series:
      - {series: 'cairn_backup_last_success_timestamp_seconds{instance="a"}', values: 0x600}
    alert_rule_test:
      - {alertname: CairnBackupMissing, eval_time: 47h}
      - alertname: CairnBackupMissing
        eval_time: 49h
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "No backup has completed in two days, or ever."}

  - name: events are dropped, and an internal certificate is about to expire
    interval: 1m
    input_series:
      - {series: 'cairn_events_dropped_total{instance="a",target="hook"}', values: 7x20 9x20}
      - {series: 'cairn_events_refused_total{instance="a",target="strict"}', values: 0x20 1x20}
      - {series: 'cairn_rpc_certificate_expiry_timestamp_seconds{instance="a"}', values: 86400x40}
      - {series: 'cairn_rpc_certificate_expiry_timestamp_seconds{instance="b"}', values: 8640000x40}
    alert_rule_test:
      - {alertname: CairnEventsDropped, eval_time: 18m}
      - alertname: CairnEventsDropped
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, target: hook}
            exp_annotations: {summary: "Events for hook were dropped."}
          - exp_labels: {severity: warning, target: strict}
            exp_annotations: {summary: "Events for strict were dropped."}
      - alertname: CairnInternalCertificateExpires
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "The internal certificate of a expires within a week."}

  - name: events keep failing for one target, and failed briefly for another
    interval: 1m
    input_series:
      - {series: 'cairn_events_failures_total{instance="a",target="hook"}', values: 0+1x60}
      - {series: 'cairn_events_failures_total{instance="a",target="brief"}', values: 0+1x10 10x50}
    alert_rule_test:
      - {alertname: CairnEventsFailing, eval_time: 25m}
      - alertname: CairnEventsFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, target: hook}
            exp_annotations: {summary: "Events for hook have been failing for 30 minutes."}
