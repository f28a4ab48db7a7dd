//! openraft's configuration, and the timers that depend on each other.

use std::time::Duration;

use agora_group_replica::peer::Timers;
use agora_group_replica::runtime;
use openraft::{Config, SnapshotPolicy};

/// CheckQuorum: a leader that no quorum has acknowledged for this many failure timeouts rejects writes and goes quiet. With fewer,
/// late acknowledgements on an overloaded machine would depose one leader after another. Reads do not rely on the lease.
const LEASE_TIMEOUTS: u32 = 5;
/// openraft fixes the lease before any round trip is measured, and it has to span two of them.
const LEASE_MIN: Duration = Duration::from_millis(1250);
/// A leader stays quiet for two leases, even if no other node can win meanwhile.
const LEASE_MAX: Duration = Duration::from_secs(3);
/// Entries between two snapshots.
const SNAPSHOT_ENTRIES: u64 = 5000;
/// Entries in one append, at most. The log reader bounds the bytes.
const APPEND_ENTRIES: u64 = 2048;

pub(crate) fn openraft(cluster: &str, timers: Timers) -> Config {
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX / 2).max(1);
    let lease_ms =
        ms((timers.failure_timeout * LEASE_TIMEOUTS).clamp(LEASE_MIN, LEASE_MAX).max(timers.failure_timeout));
    Config {
        cluster_name: cluster.into(),
        heartbeat_interval: ms(timers.heartbeat),
        // An acknowledged append replaces a heartbeat. With a whole interval, so would the previous heartbeat.
        heartbeat_min_interval: Some(ms(timers.heartbeat / 2)),
        // `election` decides when to campaign, and adds the jitter. These two only set the lease and the transfer timeout.
        enable_elect: false,
        election_timeout_min: lease_ms - 1,
        election_timeout_max: lease_ms,
        enable_pre_vote: Some(true),
        quorum_loss_probe_interval: Some(2 * lease_ms),
        // A restarted leader would skip the pre-vote, and could depose its successor.
        enable_leader_restore: Some(false),
        // Otherwise a follower with an old copy of its disk stops the leader. `reconcile` demotes it instead.
        allow_log_reversion: Some(true),
        max_payload_entries: APPEND_ENTRIES,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(runtime::scaled(SNAPSHOT_ENTRIES, 1100)),
        // `maintenance` purges the log.
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
}
