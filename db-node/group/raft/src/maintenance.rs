//! Periodic tasks: snapshots, log purging, maintenance commands and cleanup of abandoned snapshot transfers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agora_group_replica::replica::Replica;
use agora_group_replica::retention::{Retention, needed_after};
use agora_group_replica::runtime;
use agora_group_replica::snapshot::Sink;
use agora_machine::Timestamp;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::log::change::position;
use crate::log::store::LogStore;
use crate::network::Followers;
use crate::requests::proposer::{Proposed, Proposer};
use crate::types::{Metrics, NodeId};
use crate::view::View;

const INTERVAL: Duration = Duration::from_secs(1);
/// Appended bytes that trigger a snapshot, in addition to openraft's entry count. A snapshot costs only a
/// sync of the state.
const SNAPSHOT_BYTES: u64 = 16 << 20;
/// Entries retained below a snapshot, for slightly lagging followers.
const KEEP_ENTRIES: u64 = 1000;
/// Replaces `KEEP_ENTRIES` once the log exceeds `LARGE_LOG_BYTES`.
const KEEP_ENTRIES_LARGE: u64 = 100;
const LARGE_LOG_BYTES: u64 = 32 << 20;
/// Entries that a follower lacks are retained until it has been gone this long. A snapshot of a million items
/// takes about ten seconds, and without the entries since, the follower would need one after another.
const KEEP_FOR: Duration = Duration::from_secs(30);
/// Above this size, only the budget of [`Retention`] keeps entries for followers.
const KEEP_BYTES: u64 = 256 << 20;

fn has_applied_since_snapshot(metrics: &Metrics) -> bool {
    metrics.last_applied > metrics.snapshot
}

pub(crate) struct Maintenance {
    pub(crate) view: View,
    pub(crate) log: LogStore,
    pub(crate) replica: Replica,
    pub(crate) proposer: Proposer,
    pub(crate) followers: Arc<Followers>,
    pub(crate) snapshots: Sink,
    pub(crate) retention: Retention,
}

impl Maintenance {
    /// Runs until openraft stops.
    pub(crate) async fn run(self) {
        let Maintenance { view, log, replica, proposer, followers, snapshots, retention } = self;
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The first purge must wait until the node has set its budget.
        ticks.reset();
        let mut seen = BTreeMap::new();
        loop {
            ticks.tick().await;
            if view.metrics().running_state.is_err() {
                return;
            }
            let peers = view.links.heard();
            let requested = retention.purge_due(&peers, position(0));
            let covered = view.metrics().snapshot.map(|id| id.index);
            let is_wanted = log.unsnapshotted_bytes() >= SNAPSHOT_BYTES || requested > covered;
            let is_due = is_wanted && has_applied_since_snapshot(&view.metrics());
            if is_due && view.raft.trigger().snapshot().await.is_err() {
                return;
            }
            seen.extend(view.links.present().into_keys().map(|peer| (peer, Instant::now())));
            // A follower that rejects snapshots can't use the entries after one.
            seen.retain(|peer, at| at.elapsed() < KEEP_FOR && !followers.refuses_snapshots(*peer));
            let (sized, snapshots) = (log.clone(), snapshots.clone());
            // This may block behind a log write.
            let disk_bytes = runtime::blocking(move || {
                snapshots.drop_abandoned();
                sized.disk_bytes()
            });
            let Ok(bytes) = disk_bytes.await else { return };
            let needed = needed_after(&peers, log.purged().unwrap_or_default());
            let held = held_after(needed, bytes, retention.budget_bytes()).unwrap_or(u64::MAX);
            // A peer at 0 may lack the entry with that index too.
            let purgeable = purgeable(&view.metrics(), &seen, bytes).min(Some(held).filter(|held| *held > 0));
            let purgeable = purgeable.max(requested.min(covered));
            if let Some(upto) = purgeable.filter(|upto| Some(*upto) > log.purged()) {
                if view.raft.trigger().purge_log(upto).await.is_err() {
                    return;
                }
                followers.retained_from.fetch_max(upto + 1, Ordering::Relaxed);
            }
            if !view.leads() || view.links.notes().alarms.against_commands().is_some() {
                continue;
            }
            let (replica, now) = (replica.clone(), Timestamp(view.now_ms()));
            let due = runtime::blocking(move || replica.maintenance(now)).await;
            if let Ok(Some(command)) = due {
                // Await it, so that it is not proposed twice.
                match proposer.propose(vec![command]).await {
                    Proposed::Applied(_) => {}
                    not_applied => tracing::debug!(?not_applied, "maintenance will be tried again"),
                }
            }
        }
    }
}

/// The index after which the log is kept for peers. A log beyond its budget gives up the slowest of them.
fn held_after(needed: BTreeSet<u64>, log_bytes: u64, budget_bytes: u64) -> Option<u64> {
    // The budget counts entries. On disk they take about twice as much in sled, and are freed in whole segments.
    let is_too_large = log_bytes > 2 * budget_bytes + LARGE_LOG_BYTES;
    needed.into_iter().nth(is_too_large.into()).filter(|_| budget_bytes > 0)
}

/// The last index that is covered by the snapshot and not needed by a recently seen follower. Only the leader
/// knows the followers' progress.
fn purgeable(metrics: &Metrics, seen: &BTreeMap<NodeId, Instant>, log_bytes: u64) -> Option<u64> {
    let covered = metrics.snapshot?.index;
    if log_bytes > KEEP_BYTES {
        return Some(covered);
    }
    let followers = metrics.replication.iter().flatten().filter(|(peer, _)| seen.contains_key(peer));
    let needed_after = followers.map(|(_, has)| has.map(|id| id.index)).min();
    let spare = if log_bytes > LARGE_LOG_BYTES { KEEP_ENTRIES_LARGE } else { KEEP_ENTRIES };
    let behind = covered.checked_sub(spare)?;
    needed_after.map_or(Some(behind), |has| Some(behind.min(has?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LeaderId, LogId};

    fn at(index: u64) -> LogId {
        LogId::new(LeaderId { term: 1, node_id: NodeId::new(0, 1) }, index)
    }

    #[test]
    fn log_retention_covers_live_followers_within_bounds() {
        let [me, slow, new, dead] = [0, 1, 2, 3].map(|id| NodeId::new(id, 1));
        let mut metrics = Metrics::new_initial(me);
        let seen = BTreeMap::from([slow, new].map(|peer| (peer, Instant::now())));
        assert_eq!(purgeable(&metrics, &seen, u64::MAX), None, "nothing is purged without a snapshot");
        metrics.snapshot = Some(at(9000));
        assert_eq!(purgeable(&metrics, &seen, 0), Some(9000 - KEEP_ENTRIES), "a follower knows of no others");
        let has = |slow_has, dead_has| {
            Some(BTreeMap::from([
                (me, Some(at(9500))),
                (slow, Some(at(slow_has))),
                (dead, Some(at(dead_has))),
            ]))
        };
        metrics.replication = has(9400, 5);
        assert_eq!(purgeable(&metrics, &seen, 0), Some(9000 - KEEP_ENTRIES));
        assert_eq!(purgeable(&metrics, &seen, LARGE_LOG_BYTES + 1), Some(9000 - KEEP_ENTRIES_LARGE));
        metrics.replication = has(6000, 5);
        assert_eq!(purgeable(&metrics, &seen, LARGE_LOG_BYTES + 1), Some(6000));
        metrics.replication.as_mut().unwrap().insert(new, None);
        assert_eq!(purgeable(&metrics, &seen, 0), None, "a snapshot transfer retains the log");
        assert_eq!(purgeable(&metrics, &seen, KEEP_BYTES + 1), Some(9000));
    }

    #[test]
    fn a_log_beyond_its_budget_gives_up_one_peer_at_a_time() {
        let held = |log: u64, budget: u64| held_after([5, 70].into(), log << 20, budget << 20);
        assert_eq!([held(200, 100), held(300, 100), held(1, 0)], [Some(5), Some(70), None]);
    }
}
