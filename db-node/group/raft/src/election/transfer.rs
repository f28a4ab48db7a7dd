//! Leadership transfer, for graceful shutdown, for removing the leader, and away from a leader with an alarm.

use std::time::Duration;

use agora_group_replica::peer::Fitness;
use futures::future::join_all;
use tokio::time::timeout;

use crate::requests::proposer::Proposer;
use crate::rpc::Rpc;
use crate::types::{Metrics, NodeId};
use crate::view::{View, has_caught_up};

const PROBE_TIMEOUT: Duration = Duration::from_millis(100);
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(300);
/// The entries in flight never finish on a leader that is stuck.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes the best follower the leader, if this node leads. Commands wait meanwhile.
pub(crate) async fn transfer_leadership(view: &View, proposer: &Proposer) {
    let Some(term) = view.leads_in() else { return };
    // A frozen follower is still connected, and in an idle group it is up to date.
    let voters: Vec<NodeId> = view.metrics().membership_config.voter_ids().collect();
    let probe = async |node| (view.links.responds(node, PROBE_TIMEOUT).await, node);
    let probed = join_all(voters.into_iter().map(probe)).await;
    let drained = timeout(DRAIN_TIMEOUT, proposer.pause()).await;
    let Some(successor) = successor(view, probed) else { return };
    if view.raft.trigger().transfer_leader(successor).await.is_ok() {
        // From here on openraft rejects commands, and their senders retry.
        drop(drained);
        let mut changes = view.leader_changes();
        let elected = changes.wait_for(|leader| leader.term > term && leader.node.is_some());
        let transferred = timeout(TRANSFER_TIMEOUT, elected).await.is_ok();
        tracing::info!(%successor, transferred, "requested a leadership transfer");
    }
}

/// Whether this leader has an alarm, and a voter that could take over has none, or a lesser one.
pub(crate) fn has_fitter_follower(view: &View) -> bool {
    let (own, metrics) = (view.links.notes().fitness(), view.metrics());
    metrics.membership_config.voter_ids().any(|voter| fitness(view, &metrics, voter) > Some(own))
}

/// `None` for a node that could not take over now.
fn fitness(view: &View, metrics: &Metrics, node: NodeId) -> Option<Fitness> {
    view.links.fitness(node).filter(|_| has_caught_up(metrics, node))
}

/// The fittest and then the most up-to-date of the connected voters, preferably a responsive one.
fn successor(view: &View, probed: Vec<(bool, NodeId)>) -> Option<NodeId> {
    let metrics = view.metrics();
    let progress = metrics.replication.as_ref()?;
    // In a joint configuration, only those that stay.
    let voters = metrics.membership_config.get_joint_config().last()?;
    let connected = probed.into_iter().filter(|(_, node)| voters.contains(node) && view.links.is_up(*node));
    connected
        .max_by_key(|(responds, node)| {
            (fitness(view, &metrics, *node), progress.get(node).copied().flatten(), *responds)
        })
        .map(|(_, node)| node)
}
