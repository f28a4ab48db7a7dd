# Give each cluster one Prometheus job with "agora" in its name. In Kubernetes, releases may share a job that copies the
# pods' labels and namespace.
groups:
  - name: agora
    rules:
      - alert: AgoraProcessDown
        expr: (up{job=~".*agora.*"} or up{app_kubernetes_io_name="agora"}) == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "The process does not answer. Run `agora status`."}
      - alert: AgoraQuorumLost
        # With all nodes down, the series are absent.
        expr: >-
          sum by (job, namespace, app_kubernetes_io_instance, database) (agora_ready) <= max by (job, namespace, app_kubernetes_io_instance, database) (agora_voters) / 2
          or (max by (job, namespace, app_kubernetes_io_instance, database) (max_over_time(agora_voters[1d])) unless on (job, namespace, app_kubernetes_io_instance, database) agora_ready)
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "No majority is ready. `agora status` says what to restart."}
      - alert: AgoraMemberMissing
        # Prometheus has no target for a pod that is pending.
        expr: >-
          count by (job, namespace, app_kubernetes_io_instance, database) (agora_ready)
          < max by (job, namespace, app_kubernetes_io_instance, database) (agora_voters)
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A voter does not run. `agora status` names it."}
      - alert: AgoraNodeNotReady
        expr: agora_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The node runs but does not serve."}
      - alert: AgoraStoreForeign
        expr: agora_alarm{kind="foreign"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The node's group is not the shop's. `agora health` names the ways out."}
      - alert: AgoraNodeDamaged
        expr: agora_alarm{kind="damaged"} == 1
        # A node that can repair itself ends this alarm within seconds, unless it waits for another's repair.
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "The node's data is corrupt or an old copy. `agora health` names the remedy."}
      - alert: AgoraRepairSlow
        expr: agora_alarm{kind="repairing"} == 1
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "The node's repair has lasted 30 minutes. `agora status` shows its progress."}
      - alert: AgoraNodeRepaired
        expr: agora_recent_repairs > 0
        labels: {severity: warning}
        annotations: {summary: "The node replaced its own data in the last day. Its log says why. Check its disk."}
      - alert: AgoraDirectoryDeleted
        expr: agora_alarm{kind="deleted"} == 1
        labels: {severity: critical}
        annotations: {summary: "The node's directory is gone. Run `agora backup` now, and do not restart it."}
      - alert: AgoraNodeStuck
        expr: agora_alarm{kind="stuck"} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The node applies nothing. Check its disk."}
      - alert: AgoraNoRoomForSnapshot
        expr: agora_alarm{kind="no_room"} == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The node could not rejoin after a long absence. Free disk space."}
      - alert: AgoraPaymentsRefused
        expr: max by (job, namespace, app_kubernetes_io_instance) (agora_financial_accepts_payments) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "No member of the ledger takes payments. `agora health` says why."}
      - alert: AgoraScrubOverdue
        expr: agora_scrub_overdue_seconds > 12 * 3600
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Rot goes unnoticed, and erased data stays on disk. The log says why."}
      - alert: AgoraLogLinesDropped
        expr: increase(agora_log_lines_dropped_total[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Standard error is not being read. Check the log collector."}
      - alert: AgoraFrequentLeaderChanges
        expr: increase(agora_leader_changes_total[15m]) > 5
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Check the network and fsync latency."}
      - alert: AgoraFrequentEpochChanges
        expr: increase(agora_epoch_changes_total[15m]) > 15
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "`agora status` gives the reason for the last one."}
      - alert: AgoraReplicaLagging
        expr: agora_applied_position < on (job, namespace, app_kubernetes_io_instance, database) group_left max by (job, namespace, app_kubernetes_io_instance, database) (agora_committed_position offset 1m)
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The node is more than a minute behind its group."}
      - alert: AgoraSlowCommits
        expr: histogram_quantile(0.99, rate(agora_commit_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The p99 commit latency is above 0.25 s."}
      - alert: AgoraSlowFsync
        expr: histogram_quantile(0.99, rate(agora_fsync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The p99 fsync latency is above 0.1 s."}
      - alert: AgoraSlowPeer
        expr: histogram_quantile(0.99, rate(agora_peer_rtt_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The p99 round-trip time is above 0.25 s."}
      - alert: AgoraDiskFilling
        expr: agora_disk_available_bytes < 2^31 or agora_disk_available_bytes < agora_disk_bytes
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "Compaction needs room for a second copy of the data."}
      - alert: AgoraDeduplicationTableFilling
        expr: agora_dedup_bytes / agora_dedup_budget_bytes > 0.7
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Free disk space, or raise `admission.dedup_mebibytes`, before callers get 429."}
      - alert: AgoraPurchasesStuck
        expr: min by (job, namespace, app_kubernetes_io_instance) (agora_purchases_unfinished) > 500
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Unfinished purchases pile up. Check the financial service."}
      - alert: AgoraRefundsStuck
        expr: min by (job, namespace, app_kubernetes_io_instance) (agora_refunds_unfinished) > 0
        for: 20m
        labels: {severity: warning}
        annotations: {summary: "Refunds stay unpaid. Check the financial service, and run `agora audit`."}
      - alert: AgoraServerErrors
        expr: sum by (job, namespace, app_kubernetes_io_instance) (rate(agora_frontend_requests_total{status=~"5.."}[5m])) / sum by (job, namespace, app_kubernetes_io_instance) (rate(agora_frontend_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "More than 5% of requests fail."}
      - alert: AgoraCertificateExpiring
        expr: agora_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The certificate expires within 14 days."}
      - alert: AgoraCertificateRejected
        expr: agora_certificate_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "New TLS files were rejected; the log says why."}
      - alert: AgoraBackupOverdue
        expr: time() - max by (job, namespace, app_kubernetes_io_instance) (agora_last_backup_timestamp_seconds) > 26 * 3600
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "No backup has finished in the last 26 hours."}
