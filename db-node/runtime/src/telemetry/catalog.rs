//! The help text of every recorded metric.

const COUNTERS: &[(&str, &str)] = &[
    ("agora_calls_total", "Calls answered by this node, by kind and outcome"),
    ("agora_epoch_changes_total", "Epoch changes seen by this node"),
    ("agora_frontend_requests_total", "Requests by method, route and status"),
    ("agora_leader_changes_total", "Leader changes seen by this node"),
    ("agora_log_lines_dropped_total", "Log lines that standard error did not take"),
    ("agora_peer_messages_total", "Protocol messages from peers, and replies to them"),
    ("agora_purchases_total", "Purchases that this frontend ran, by resulting state"),
    ("agora_scrubs_total", "Scrubs of the data directory, by outcome"),
    ("agora_snapshots_total", "Completed snapshot transfers, by direction"),
    ("agora_term_changes_total", "Raft term changes seen by this node"),
    ("agora_tls_refusals_total", "Failed TLS handshakes, and calls denied for their role"),
];

const GAUGES: &[(&str, &str)] = &[
    ("agora_alarm", "1 while this node has an alarm of this kind"),
    ("agora_applied_position", "Last log index or slot applied"),
    ("agora_apply_lag_entries", "Entries committed but not yet applied here"),
    ("agora_certificate_expiry_timestamp_seconds", "Earliest expiry in a loaded PEM file"),
    ("agora_certificate_reload_failed", "1 while changed TLS files are rejected"),
    ("agora_client_sessions", "Client sessions in the deduplication table"),
    ("agora_cluster_version", "Cluster version in force"),
    ("agora_committed_position", "Last log index or slot known to be committed"),
    ("agora_dedup_budget_bytes", "Limit of agora_dedup_bytes"),
    ("agora_dedup_bytes", "Space taken by idempotency keys that callers chose"),
    ("agora_disk_available_bytes", "Free space on the data directory's file system"),
    ("agora_disk_bytes", "Size of the data directory"),
    ("agora_epoch", "Current broadcast epoch"),
    ("agora_event_listeners", "Requests that wait for order events at this frontend"),
    ("agora_has_leader", "1 if this node knows a Raft leader"),
    ("agora_is_leader", "1 if this node is the Raft leader"),
    ("agora_last_backup_timestamp_seconds", "When the last backup finished; 0 if there was none"),
    ("agora_purchases_unfinished", "Purchases in flight or owed a void, in the whole cluster"),
    ("agora_ready", "1 if this node serves"),
    ("agora_recent_repairs", "How often this node has repaired itself in the last day"),
    (
        "agora_refunds_unfinished",
        "Cancelled or refunded lines whose money is not back yet, in the whole cluster",
    ),
    ("agora_refusing_new_work", "1 while a majority's disks are nearly full"),
    ("agora_roster_members", "Members that take turns as sequencer"),
    ("agora_scrub_overdue_seconds", "How long a scrub has been due without completing"),
    ("agora_term", "Current Raft term"),
    ("agora_voters", "Voting members of this node's group"),
    ("process_resident_memory_bytes", "Resident memory"),
    ("process_start_time_seconds", "Start time since the Unix epoch"),
];

const HISTOGRAMS: &[(&str, &str)] = &[
    ("agora_commit_seconds", "Time from receiving a command to applying it"),
    ("agora_frontend_request_seconds", "Request latency by method and route"),
    ("agora_fsync_seconds", "Latency of fsync and fdatasync"),
    ("agora_peer_rtt_seconds", "Round-trip time to each peer"),
];

pub(crate) fn describe() {
    COUNTERS.iter().for_each(|(name, help)| metrics::describe_counter!(*name, *help));
    GAUGES.iter().for_each(|(name, help)| metrics::describe_gauge!(*name, *help));
    HISTOGRAMS.iter().for_each(|(name, help)| metrics::describe_histogram!(*name, *help));
}
