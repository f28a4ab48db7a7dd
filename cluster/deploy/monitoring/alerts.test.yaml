# Each series is healthy for 30 minutes, and then not.
rule_files: [alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="agora"}', values: '1x30 0x30'}
    alert_rule_test:
      - {alertname: AgoraProcessDown, eval_time: 30m}
      - alertname: AgoraProcessDown
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: agora}
            exp_annotations: {summary: "The process does not answer. Run `agora status`."}
  - interval: 1m
    input_series:
      - {series: 'agora_ready{database="product",instance="a"}', values: '1x61'}
      - {series: 'agora_ready{database="product",instance="b"}', values: '1x30 stale'}
      - {series: 'agora_voters{database="product"}', values: '3x61'}
    alert_rule_test:
      - {alertname: AgoraQuorumLost, eval_time: 30m}
      - alertname: AgoraQuorumLost
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, database: product}
            exp_annotations: {summary: "No majority is ready. `agora status` says what to restart."}
  # Two releases in one job. The first loses two of its three pods.
  - interval: 1m
    input_series:
      - {series: 'agora_ready{app_kubernetes_io_instance="one",instance="a"}', values: '1x61'}
      - {series: 'agora_ready{app_kubernetes_io_instance="one",instance="b"}', values: '1x30 stale'}
      - {series: 'agora_ready{app_kubernetes_io_instance="one",instance="c"}', values: '1x30 stale'}
      - {series: 'agora_voters{app_kubernetes_io_instance="one"}', values: '3x61'}
      - {series: 'agora_ready{app_kubernetes_io_instance="two",instance="d"}', values: '1x61'}
      - {series: 'agora_voters{app_kubernetes_io_instance="two"}', values: '1x61'}
    alert_rule_test:
      - {alertname: AgoraMemberMissing, eval_time: 30m}
      - alertname: AgoraMemberMissing
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, app_kubernetes_io_instance: one}
            exp_annotations: {summary: "A voter does not run. `agora status` names it."}
      - alertname: AgoraQuorumLost
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, app_kubernetes_io_instance: one}
            exp_annotations: {summary: "No majority is ready. `agora status` says what to restart."}
  - interval: 1m
    input_series:
      - {series: 'agora_ready', values: '1x30 0x30'}
    alert_rule_test:
      - {alertname: AgoraNodeNotReady, eval_time: 30m}
      - alertname: AgoraNodeNotReady
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The node runs but does not serve."}
  - interval: 1m
    input_series:
      - {series: 'agora_leader_changes_total', values: '0x30 0+1x30'}
    alert_rule_test:
      - {alertname: AgoraFrequentLeaderChanges, eval_time: 30m}
      - alertname: AgoraFrequentLeaderChanges
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Check the network and fsync latency."}
  - interval: 1m
    input_series:
      - {series: 'agora_epoch_changes_total', values: '0x30 0+2x30'}
    alert_rule_test:
      - {alertname: AgoraFrequentEpochChanges, eval_time: 30m}
      - alertname: AgoraFrequentEpochChanges
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "`agora status` gives the reason for the last one."}
  - interval: 1m
    input_series:
      - {series: 'agora_applied_position', values: '0+9x30 270x30'}
      - {series: 'agora_committed_position', values: '0+9x61'}
    alert_rule_test:
      - {alertname: AgoraReplicaLagging, eval_time: 30m}
      - alertname: AgoraReplicaLagging
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The node is more than a minute behind its group."}
  - interval: 1m
    input_series:
      - {series: 'agora_commit_seconds_bucket{le="0.25"}', values: '0+9x30 270x30'}
      - {series: 'agora_commit_seconds_bucket{le="1"}', values: '0+9x61'}
      - {series: 'agora_commit_seconds_bucket{le="+Inf"}', values: '0+9x61'}
    alert_rule_test:
      - {alertname: AgoraSlowCommits, eval_time: 30m}
      - alertname: AgoraSlowCommits
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The p99 commit latency is above 0.25 s."}
  - interval: 1m
    input_series:
      - {series: 'agora_fsync_seconds_bucket{le="0.1"}', values: '0+9x30 270x30'}
      - {series: 'agora_fsync_seconds_bucket{le="1"}', values: '0+9x61'}
      - {series: 'agora_fsync_seconds_bucket{le="+Inf"}', values: '0+9x61'}
    alert_rule_test:
      - {alertname: AgoraSlowFsync, eval_time: 30m}
      - alertname: AgoraSlowFsync
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The p99 fsync latency is above 0.1 s."}
  - interval: 1m
    input_series:
      - {series: 'agora_peer_rtt_seconds_bucket{le="0.25"}', values: '0+9x30 270x30'}
      - {series: 'agora_peer_rtt_seconds_bucket{le="1"}', values: '0+9x61'}
      - {series: 'agora_peer_rtt_seconds_bucket{le="+Inf"}', values: '0+9x61'}
    alert_rule_test:
      - {alertname: AgoraSlowPeer, eval_time: 30m}
      - alertname: AgoraSlowPeer
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The p99 round-trip time is above 0.25 s."}
  - interval: 1m
    input_series:
      - {series: 'agora_disk_available_bytes', values: '9e9x30 3e9x30'}
      - {series: 'agora_disk_bytes', values: '4e9x61'}
    alert_rule_test:
      - {alertname: AgoraDiskFilling, eval_time: 30m}
      - alertname: AgoraDiskFilling
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "Compaction needs room for a second copy of the data."}
  - interval: 1m
    input_series:
      - {series: 'agora_dedup_bytes', values: '1x30 8x30'}
      - {series: 'agora_dedup_budget_bytes', values: '10x61'}
    alert_rule_test:
      - {alertname: AgoraDeduplicationTableFilling, eval_time: 30m}
      - alertname: AgoraDeduplicationTableFilling
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Free disk space, or raise `admission.dedup_mebibytes`, before callers get 429."}
  - interval: 1m
    input_series:
      - {series: 'agora_purchases_unfinished', values: '9x30 900x30'}
    alert_rule_test:
      - {alertname: AgoraPurchasesStuck, eval_time: 30m}
      - alertname: AgoraPurchasesStuck
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Unfinished purchases pile up. Check the financial service."}
  - interval: 1m
    input_series:
      - {series: 'agora_refunds_unfinished', values: '1x10 0x19 1x30'}
    alert_rule_test:
      - {alertname: AgoraRefundsStuck, eval_time: 30m}
      - alertname: AgoraRefundsStuck
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Refunds stay unpaid. Check the financial service, and run `agora audit`."}
  - interval: 1m
    input_series:
      - {series: 'agora_frontend_requests_total{status="200"}', values: '0+9x61'}
      - {series: 'agora_frontend_requests_total{status="503"}', values: '0x30 0+1x30'}
    alert_rule_test:
      - {alertname: AgoraServerErrors, eval_time: 30m}
      - alertname: AgoraServerErrors
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "More than 5% of requests fail."}
  - interval: 1m
    input_series:
      - {series: 'agora_certificate_expiry_timestamp_seconds', values: '1212000x61'}
    alert_rule_test:
      - {alertname: AgoraCertificateExpiring, eval_time: 30m}
      - alertname: AgoraCertificateExpiring
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The certificate expires within 14 days."}
  - interval: 1m
    input_series:
      - {series: 'agora_ready{database="product"}', values: '1x30 stale'}
      - {series: 'agora_voters{database="product"}', values: '1x30 stale'}
    alert_rule_test:
      - {alertname: AgoraQuorumLost, eval_time: 30m}
      - alertname: AgoraQuorumLost
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, database: product}
            exp_annotations: {summary: "No majority is ready. `agora status` says what to restart."}
  - interval: 1m
    input_series:
      - {series: 'agora_certificate_reload_failed', values: '0x30 1x30'}
    alert_rule_test:
      - {alertname: AgoraCertificateRejected, eval_time: 30m}
      - alertname: AgoraCertificateRejected
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "New TLS files were rejected; the log says why."}
  # Backups finish at hours 0 and 24. One frontend never learns of the second.
  - interval: 1m
    input_series:
      - {series: 'agora_last_backup_timestamp_seconds{instance="a"}', values: '1x1440 86400x1700'}
      - {series: 'agora_last_backup_timestamp_seconds{instance="b"}', values: '1x3140'}
    alert_rule_test:
      - {alertname: AgoraBackupOverdue, eval_time: 50h}
      - alertname: AgoraBackupOverdue
        eval_time: 51h
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "No backup has finished in the last 26 hours."}
  - interval: 1m
    input_series:
      - {series: 'agora_alarm{kind="foreign"}', values: '0x30 1x30'}
    alert_rule_test:
      - {alertname: AgoraStoreForeign, eval_time: 30m}
      - alertname: AgoraStoreForeign
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, kind: foreign}
            exp_annotations: {summary: "The node's group is not the shop's. `agora health` names the ways out."}
  - interval: 1m
    input_series:
      - {series: 'agora_alarm{kind="damaged"}', values: '0x30 1x30'}
    alert_rule_test:
      - {alertname: AgoraNodeDamaged, eval_time: 30m}
      - alertname: AgoraNodeDamaged
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, kind: damaged}
            exp_annotations: {summary: "The node's data is corrupt or an old copy. `agora health` names the remedy."}
  # A node waits a minute for its grant, repairs itself in ten, and remembers that for a day. Nobody is paged.
  - interval: 1m
    input_series:
      - {series: 'agora_alarm{kind="damaged"}', values: '0x30 1 1 0x1500'}
      - {series: 'agora_alarm{kind="repairing"}', values: '0x32 1x9 0x1500'}
      - {series: 'agora_recent_repairs', values: '0x32 1x1439 0x60'}
    alert_rule_test:
      - {alertname: AgoraNodeDamaged, eval_time: 32m}
      - {alertname: AgoraRepairSlow, eval_time: 42m}
      - {alertname: AgoraNodeRepaired, eval_time: 30m}
      - alertname: AgoraNodeRepaired
        eval_time: 24h
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The node replaced its own data in the last day. Its log says why. Check its disk."}
      - {alertname: AgoraNodeRepaired, eval_time: 25h}
  - interval: 1m
    input_series:
      - {series: 'agora_alarm{kind="repairing"}', values: '0x30 1x40'}
    alert_rule_test:
      - {alertname: AgoraRepairSlow, eval_time: 60m}
      - alertname: AgoraRepairSlow
        eval_time: 62m
        exp_alerts:
          - exp_labels: {severity: warning, kind: repairing}
            exp_annotations: {summary: "The node's repair has lasted 30 minutes. `agora status` shows its progress."}
  - interval: 1m
    input_series:
      - {series: 'agora_alarm{kind="deleted"}', values: '0x30 1x30'}
    alert_rule_test:
      - {alertname: AgoraDirectoryDeleted, eval_time: 30m}
      - alertname: AgoraDirectoryDeleted
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, kind: deleted}
            exp_annotations: {summary: "The node's directory is gone. Run `agora backup` now, and do not restart it."}
  - interval: 1m
    input_series:
      - {series: 'agora_alarm{kind="stuck"}', values: '0x30 1x30'}
    alert_rule_test:
      - {alertname: AgoraNodeStuck, eval_time: 30m}
      - alertname: AgoraNodeStuck
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, kind: stuck}
            exp_annotations: {summary: "The node applies nothing. Check its disk."}
  - interval: 1m
    input_series:
      - {series: 'agora_alarm{kind="no_room"}', values: '0x30 1x30'}
    alert_rule_test:
      - {alertname: AgoraNoRoomForSnapshot, eval_time: 30m}
      - alertname: AgoraNoRoomForSnapshot
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, kind: no_room}
            exp_annotations: {summary: "The node could not rejoin after a long absence. Free disk space."}
  - interval: 1m
    input_series:
      - {series: 'agora_financial_accepts_payments{job="agora"}', values: '1x30 0x30'}
    alert_rule_test:
      - {alertname: AgoraPaymentsRefused, eval_time: 30m}
      - alertname: AgoraPaymentsRefused
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: agora}
            exp_annotations: {summary: "No member of the ledger takes payments. `agora health` says why."}
  - interval: 1m
    input_series:
      - {series: 'agora_scrub_overdue_seconds', values: '600x30 50000x30'}
    alert_rule_test:
      - {alertname: AgoraScrubOverdue, eval_time: 30m}
      - alertname: AgoraScrubOverdue
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Rot goes unnoticed, and erased data stays on disk. The log says why."}
  - interval: 1m
    input_series:
      - {series: 'agora_log_lines_dropped_total', values: '0x30 0+1x30'}
    alert_rule_test:
      - {alertname: AgoraLogLinesDropped, eval_time: 30m}
      - alertname: AgoraLogLinesDropped
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Standard error is not being read. Check the log collector."}
