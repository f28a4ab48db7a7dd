//! Checks openraft's assumptions about peer messages before it sees them.
//!
//! openraft orders log ids by leader first, but then uses their indexes alone. Ids that contradict each other
//! or the committed log make it panic, or leave a log from which it can't restart. No correct peer sends
//! them. A peer that lies consistently is believed: Raft is not Byzantine fault tolerant.

use parking_lot::Mutex;

use crate::log::store::LogStore;
use crate::types::{AppendRequest, LogId, NodeId, SnapshotMeta, Vote, VoteRequest};

/// Entries that a leader's log must have: the last committed one, by the log store and by the metrics. Either may lag.
pub(crate) type Known = [Option<LogId>; 2];

/// Empty if this member knows a later leader, which may have replaced this leader's entries.
pub(crate) fn known_to(leader: Vote, log: &LogStore, by_metrics: Option<LogId>) -> Known {
    // Read before the vote, or a later leader's commit could slip in.
    let known = [log.committed(), by_metrics];
    if log.vote() <= Some(leader) { known } else { Known::default() }
}

/// A leader's vote must be its own, and granted by a quorum.
pub(crate) fn leads(from: NodeId, vote: Vote) -> Result<(), String> {
    match vote.committed && vote.leader_id.node_id == from {
        true => Ok(()),
        false => Err(format!("{from} is not the leader of vote {vote}")),
    }
}

/// A peer campaigns for itself, and has not been elected yet.
pub(crate) fn campaigns(from: NodeId, request: &VoteRequest) -> Result<(), String> {
    let vote = request.vote;
    match !vote.committed && vote.leader_id.node_id == from {
        true => Ok(()),
        false => Err(format!("{from} is not the candidate of vote {vote}")),
    }
}

/// Checks that the append's ids and the `known` ones fit into one log. Caps its commit index at its last
/// entry, as in figure 2 of the Raft paper; openraft would also count earlier appends.
pub(crate) fn append(request: &mut AppendRequest, known: Known) -> Result<(), String> {
    let mut last = None;
    for id in request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id)) {
        in_one_log(id, known.into_iter().chain([last, request.leader_commit]))?;
        last = Some(id);
    }
    for id in [last, request.leader_commit].into_iter().flatten() {
        in_one_log(id, known)?;
        not_from_later_leader(id, request.vote)?;
    }
    request.leader_commit = request.leader_commit.min(last);
    Ok(())
}

/// Drops the commit index if it names an earlier entry that has another id locally. From a correct leader,
/// such an append gets a conflict anyway.
pub(crate) async fn commit(request: &mut AppendRequest, log: &LogStore) -> Result<(), String> {
    let is_unverified = |id: &LogId| log.committed() < Some(*id) && Some(*id) < request.prev_log_id;
    if let Some(id) = request.leader_commit.filter(is_unverified) {
        let own = log.read(id.index, id.index + 1, 0).await.map_err(|error| error.to_string())?;
        request.leader_commit.take_if(|_| own.iter().any(|entry| entry.log_id != id));
    }
    Ok(())
}

/// Earlier claims of leaders, with their votes. openraft remembers both kinds.
#[derive(Default)]
pub(crate) struct History {
    /// The last entry accepted. Its leader never takes it back (Leader Append-Only).
    accepted: Mutex<Option<(Vote, LogId)>>,
    /// The last commit announced, even by a rejected append. All later leaders have it (Leader Completeness).
    committed: Mutex<Option<(Vote, LogId)>>,
}

impl History {
    pub(crate) fn record(&self, leader: Vote, accepted: Option<LogId>, committed: Option<LogId>) {
        for (known, id) in [(&self.accepted, accepted), (&self.committed, committed)] {
            let (mut known, new) = (known.lock(), id.map(|id| (leader, id)));
            if *known < new {
                *known = new;
            }
        }
    }

    /// Checks that these ids from a leader agree with the history.
    pub(crate) async fn check(&self, leader: Vote, ids: &[LogId], log: &LogStore) -> Result<(), String> {
        let accepted = self.accepted.lock().filter(|(vote, _)| *vote == leader).map(|(_, id)| id);
        let committed = self.committed.lock().filter(|(vote, _)| *vote <= leader).map(|(_, id)| id);
        for id in ids {
            in_one_log(*id, [accepted, committed])?;
            if Some(*id) < accepted {
                let own = log.read(id.index, id.index + 1, 0).await.map_err(|error| error.to_string())?;
                // A later leader may have replaced it.
                in_one_log(
                    *id,
                    [own.first().map(|entry| entry.log_id).filter(|_| log.vote() == Some(leader))],
                )?;
            }
        }
        Ok(())
    }
}

/// Checks that a snapshot agrees with the `known` entries, and covers its own membership entry.
pub(crate) fn snapshot(vote: Vote, meta: &SnapshotMeta, known: Known) -> Result<(), String> {
    let last = meta.last_log_id.ok_or("a snapshot without a last log id")?;
    let members = *meta.last_membership.log_id();
    in_one_log(last, known.into_iter().chain([members]))?;
    not_from_later_leader(last, vote)?;
    match members {
        Some(members) if members <= last => in_one_log(members, known),
        _ => Err(format!("a snapshot up to {last} without a membership at or before that entry")),
    }
}

/// Within one log, ids and indexes have the same order.
fn in_one_log(id: LogId, others: impl IntoIterator<Item = Option<LogId>>) -> Result<(), String> {
    match others.into_iter().flatten().find(|other| id.cmp(other) != id.index.cmp(&other.index)) {
        Some(other) => Err(format!("no log has both {id} and {other}")),
        None => Ok(()),
    }
}

fn not_from_later_leader(id: LogId, vote: Vote) -> Result<(), String> {
    match id.leader_id <= vote.leader_id {
        true => Ok(()),
        false => Err(format!("{id} is from a later leader than {vote}")),
    }
}
