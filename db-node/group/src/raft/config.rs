//! openraft's configuration, and the timers that depend on each other.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

const HEARTBEAT_MS: u64 = 100;
/// A follower suspects a leader that has been silent for this long.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_millis(450);
/// CheckQuorum: a leader that no quorum has acknowledged for this long rejects writes and goes quiet. Reads do not rely on it.
pub(crate) const LEADER_LEASE: Duration = Duration::from_millis(LEADER_LEASE_MS);
/// Well above the election timeout: on an overloaded machine, late acknowledgements would depose one leader after another.
const LEADER_LEASE_MS: u64 = 1200;
/// Entries between two snapshots.
const SNAPSHOT_ENTRIES: u64 = if cfg!(test) { 1100 } else { 5000 };
/// Entries in one append, at most. The log reader bounds the bytes.
const APPEND_ENTRIES: u64 = 2048;

pub(crate) fn openraft(cluster: &str) -> Config {
    Config {
        cluster_name: cluster.into(),
        heartbeat_interval: HEARTBEAT_MS,
        // `election` decides when to campaign, and adds the jitter. These two only set the lease and the transfer timeout.
        enable_elect: false,
        election_timeout_min: LEADER_LEASE_MS - 1,
        election_timeout_max: LEADER_LEASE_MS,
        enable_pre_vote: Some(true),
        quorum_loss_probe_interval: Some(2 * LEADER_LEASE_MS),
        // A restarted leader would skip the pre-vote, and could depose its successor.
        enable_leader_restore: Some(false),
        // Otherwise a follower that was given an old copy of its disk never catches up.
        allow_log_reversion: Some(true),
        max_payload_entries: APPEND_ENTRIES,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_ENTRIES),
        // `upkeep` purges the log.
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
}
