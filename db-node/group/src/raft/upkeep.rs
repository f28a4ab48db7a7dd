//! What is done now and then: maintenance commands, snapshots before the log grows too large, the log's end behind them, and the
//! removal of a snapshot that came only in part.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agora_machine::Timestamp;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::log::store::LogStore;
use super::network::Followers;
use super::requests::proposer::{Proposed, Proposer};
use super::types::{Metrics, NodeId};
use super::view::View;
use crate::replica::Replica;
use crate::runtime;
use crate::snapshot::Sink;

const INTERVAL: Duration = Duration::from_secs(1);
/// A snapshot is due when so many bytes were appended since the last one, besides openraft's count of entries. It costs no more than
/// to make the state durable, and lets the log go.
const SNAPSHOT_BYTES: u64 = 16 << 20;
/// Entries that stay in the log behind a snapshot for followers that are somewhat slower.
const KEEP_ENTRIES: u64 = 1000;
/// And when the log takes more than so many bytes on disk.
const KEEP_OF_MANY: u64 = 100;
const MANY_BYTES: u64 = 32 << 20;
/// What a follower lacks stays longer, unless the follower has been away for so long: who takes a snapshot of a million items needs
/// some ten seconds for it, and has to find in the log what was written meanwhile, or it takes one after the other.
const KEEP_FOR: Duration = Duration::from_secs(30);
/// Nobody is waited for once the log takes more than this on disk.
const KEEP_BYTES: u64 = 256 << 20;

/// Whether a snapshot would cover more than the last one does.
fn is_worth_a_snapshot(metrics: &Metrics) -> bool {
    metrics.last_applied > metrics.snapshot
}

/// What is looked after.
pub(crate) struct Upkeep {
    pub(crate) view: View,
    pub(crate) log: LogStore,
    pub(crate) replica: Replica,
    pub(crate) proposer: Proposer,
    pub(crate) followers: Arc<Followers>,
    pub(crate) snapshots: Sink,
}

impl Upkeep {
    /// Runs until openraft stops.
    pub(crate) async fn run(self) {
        let Upkeep { view, log, replica, proposer, followers, snapshots } = self;
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut seen = BTreeMap::new();
        loop {
            ticks.tick().await;
            if view.metrics().running_state.is_err() {
                return;
            }
            let is_due = log.unsnapshotted_bytes() >= SNAPSHOT_BYTES && is_worth_a_snapshot(&view.metrics());
            if is_due && view.raft.trigger().snapshot().await.is_err() {
                return;
            }
            seen.extend(view.links.present().into_keys().map(|peer| (peer, Instant::now())));
            // Who takes no snapshot has no use for what follows one.
            seen.retain(|peer, at| at.elapsed() < KEEP_FOR && !followers.refuses_snapshots(*peer));
            let (sized, snapshots) = (log.clone(), snapshots.clone());
            // Whoever writes the log may be waiting for the disk, and this for them.
            let looked_at_the_disk = runtime::blocking(move || {
                snapshots.drop_abandoned();
                sized.disk_bytes()
            });
            let Ok(bytes) = looked_at_the_disk.await else { return };
            let dispensable = dispensable(&view.metrics(), &seen, bytes);
            if let Some(upto) = dispensable.filter(|upto| Some(*upto) > log.purged()) {
                if view.raft.trigger().purge_log(upto).await.is_err() {
                    return;
                }
                followers.retained_from.fetch_max(upto + 1, Ordering::Relaxed);
            }
            if !view.leads() {
                continue;
            }
            let (replica, now) = (replica.clone(), Timestamp(view.now_ms()));
            let due = runtime::blocking(move || replica.maintenance(now)).await;
            if let Ok(Some(command)) = due {
                // While one is under way no other is due, so it is waited for.
                match proposer.propose(vec![command]).await {
                    Proposed::Applied(_) => {}
                    not_applied => tracing::debug!(?not_applied, "maintenance will be tried again"),
                }
            }
        }
    }
}

/// Up to where the log can go, if any of it can: what is in the snapshot, and not needed by a follower that was seen lately.
/// Only the leader knows what they need.
fn dispensable(metrics: &Metrics, seen: &BTreeMap<NodeId, Instant>, log_bytes: u64) -> Option<u64> {
    let covered = metrics.snapshot?.index;
    if log_bytes > KEEP_BYTES {
        return Some(covered);
    }
    let followers = metrics.replication.iter().flatten().filter(|(peer, _)| seen.contains_key(peer));
    let needed_after = followers.map(|(_, has)| has.map(|id| id.index)).min();
    let spare = if log_bytes > MANY_BYTES { KEEP_OF_MANY } else { KEEP_ENTRIES };
    let behind = covered.checked_sub(spare)?;
    needed_after.map_or(Some(behind), |has| Some(behind.min(has?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{LeaderId, LogId};

    fn at(index: u64) -> LogId {
        LogId::new(LeaderId { term: 1, node_id: NodeId::new(0, 1) }, index)
    }

    #[test]
    fn the_log_is_kept_for_followers_that_are_there_within_bounds() {
        let [me, slow, new, dead] = [0, 1, 2, 3].map(|seat| NodeId::new(seat, 1));
        let mut metrics = Metrics::new_initial(me);
        let seen = BTreeMap::from([slow, new].map(|peer| (peer, Instant::now())));
        assert_eq!(dispensable(&metrics, &seen, u64::MAX), None, "without a snapshot nothing goes");
        metrics.snapshot = Some(at(9000));
        assert_eq!(
            dispensable(&metrics, &seen, 0),
            Some(9000 - KEEP_ENTRIES),
            "a follower knows of no others"
        );
        let has = |slow_has, dead_has| {
            Some(BTreeMap::from([
                (me, Some(at(9500))),
                (slow, Some(at(slow_has))),
                (dead, Some(at(dead_has))),
            ]))
        };
        metrics.replication = has(9400, 5);
        assert_eq!(dispensable(&metrics, &seen, 0), Some(9000 - KEEP_ENTRIES));
        assert_eq!(dispensable(&metrics, &seen, MANY_BYTES + 1), Some(9000 - KEEP_OF_MANY));
        metrics.replication = has(6000, 5);
        assert_eq!(dispensable(&metrics, &seen, MANY_BYTES + 1), Some(6000));
        metrics.replication.as_mut().unwrap().insert(new, None);
        assert_eq!(dispensable(&metrics, &seen, 0), None, "who takes a snapshot has nothing yet");
        assert_eq!(dispensable(&metrics, &seen, KEEP_BYTES + 1), Some(9000));
    }
}
