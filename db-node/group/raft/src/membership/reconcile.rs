//! The leader's reconciliation loop, which promotes learners and replaces nodes that lost their disks. A leader with
//! an alarm transfers its leadership.
//!
//! A wiped node has a new [`NodeId`], and joins as a learner. Its predecessor stays a voter until it has
//! caught up, and joint consensus then swaps the two. Each step derives from the current membership, so a new
//! leader resumes where the old one stopped.
//!
//! A member id outside the membership is ignored, whatever the cluster files say, until an operator adds it
//! (see `roster`).
//!
//! A voter whose disk was rolled back is treated as wiped: its vote goes to a placeholder that never answers.
//! The same steps then promote it again, under any leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use tokio::time::{Instant, sleep, timeout};

use super::roster::Roster;
use crate::election::transfer::has_fitter_follower;
use crate::network::Followers;
use crate::types::{Member, Membership, NodeId};
use crate::view::{View, has_caught_up, is_majority};

const INTERVAL: Duration = Duration::from_millis(100);
/// After this, the loop re-evaluates. openraft completes or abandons the step by itself.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a leader with an alarm stays. An alarm of the whole group reaches all its nodes meanwhile.
const ALARM_GRACE: Duration = Duration::from_secs(2);

/// A change to the membership.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Leave joint consensus.
    Finish(BTreeSet<NodeId>),
    /// Add a new node as a learner.
    AddLearner(NodeId, Member),
    /// Switch to these voters, which include a learner that has caught up.
    Promote(BTreeSet<NodeId>),
    /// Make a voter a learner.
    Demote(NodeId, Member),
    /// Remove learners that were superseded by another disk.
    RemoveLearners(BTreeSet<NodeId>),
}

/// Reconciles whenever this node leads, until openraft stops.
pub(crate) async fn run(view: View, roster: Roster, followers: Arc<Followers>) {
    let mut fittest_at = Instant::now();
    loop {
        sleep(INTERVAL).await;
        if view.metrics().running_state.is_err() {
            return;
        }
        let voters: BTreeSet<NodeId> = view.metrics().membership_config.voter_ids().collect();
        followers.rolled_back.lock().retain(|node| voters.contains(node));
        if !has_fitter_follower(&view) {
            fittest_at = Instant::now();
        } else if fittest_at.elapsed() >= ALARM_GRACE {
            roster.step_down().await;
        }
        if !view.leads() {
            continue;
        }
        let _guard = roster.change_lock().await;
        if let Some(step) = plan(&view, &followers) {
            tracing::info!(?step, "changing the group's membership");
            if matches!(&step, Step::Finish(voters) if !voters.contains(&view.me)) {
                // The node being removed was elected meanwhile. A remaining voter must finish the change.
                roster.step_down().await;
                continue;
            }
            match timeout(STEP_TIMEOUT, execute(&view, step)).await {
                Ok(Ok(())) => {}
                Ok(Err(why)) => tracing::warn!(why, "the membership change will be retried"),
                Err(_) => tracing::warn!("a membership change is slow"),
            }
        }
    }
}

fn plan(view: &View, followers: &Followers) -> Option<Step> {
    let present = view.links.present();
    let rolled_back = followers.rolled_back.lock().clone();
    let metrics = view.metrics();
    metrics.replication.as_ref()?;
    let membership = metrics.membership_config.membership();
    if let (Some(&node), [voters]) = (rolled_back.first(), membership.get_joint_config().as_slice())
        && voters.contains(&node)
    {
        // A change that can't commit would outlast a restart of this node, which is the operator's way out.
        let others = present.keys().filter(|peer| !rolled_back.contains(peer)).copied().chain([view.me]);
        let demote = Step::Demote(node, membership.get_node(&node)?.clone());
        return is_majority(membership, &others.collect()).then_some(demote);
    }
    next_step(membership, &present, |node| has_caught_up(&metrics, node))
}

/// The next step, given the connected peers and their addresses.
fn next_step(
    membership: &Membership,
    present: &BTreeMap<NodeId, String>,
    caught_up: impl Fn(NodeId) -> bool,
) -> Option<Step> {
    let configs = membership.get_joint_config();
    let voters = configs.last()?;
    if configs.len() > 1 {
        return Some(Step::Finish(voters.clone()));
    }
    let holder = |id: usize| voters.iter().copied().find(|voter| voter.member() == id);
    // Never remove the last node of a member id, or its successor would be ignored.
    let shares_id =
        |node: &NodeId| membership.nodes().any(|(other, _)| other != node && other.member() == node.member());
    let stale = |node: &NodeId| {
        !present.contains_key(node)
            && present.keys().any(|new| new.member() == node.member())
            && shares_id(node)
    };
    let gone: BTreeSet<NodeId> = membership.non_write_voter_ids().filter(stale).collect();
    if !gone.is_empty() {
        return Some(Step::RemoveLearners(gone));
    }
    for (node, address) in present {
        let same_id = membership.nodes().find(|(other, _)| other.member() == node.member());
        let Some((_, info)) = same_id else { continue };
        if membership.get_node(node).is_none() {
            return Some(Step::AddLearner(
                *node,
                Member { name: info.name.clone(), address: address.clone() },
            ));
        }
        if !voters.contains(node) && caught_up(*node) {
            let predecessor = holder(node.member());
            let others = voters.iter().copied().filter(|voter| Some(*voter) != predecessor);
            return Some(Step::Promote(others.chain([*node]).collect()));
        }
    }
    None
}

async fn execute(view: &View, step: Step) -> Result<(), String> {
    let changed = match step {
        Step::Finish(voters) | Step::Promote(voters) => {
            view.raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), false).await
        }
        Step::AddLearner(node, info) => view.raft.add_learner(node, info, false).await,
        Step::Demote(node, info) => {
            let placeholder = ChangeMembers::AddVoters([(NodeId::new(node.member(), 0), info)].into());
            let swap = ChangeMembers::Batch(vec![placeholder, ChangeMembers::RemoveVoters([node].into())]);
            view.raft.change_membership(swap, true).await
        }
        Step::RemoveLearners(nodes) => {
            view.raft.change_membership(ChangeMembers::RemoveNodes(nodes), true).await
        }
    };
    changed.map(drop).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LeaderId, LogId, Metrics};
    use crate::view::LAG_MAX;

    fn node(id: u64, disk: u64) -> NodeId {
        NodeId::from(id << 48 | disk)
    }

    fn nodes(of: &[(u64, u64)]) -> BTreeSet<NodeId> {
        of.iter().map(|(id, disk)| node(*id, *disk)).collect()
    }

    fn membership(configs: &[&[(u64, u64)]], learners: &[(u64, u64)]) -> Membership {
        let configs: Vec<_> = configs.iter().map(|config| nodes(config)).collect();
        let all = configs.iter().flatten().copied().chain(nodes(learners));
        let all: BTreeMap<_, _> = all.map(|node| (node, info(node))).collect();
        Membership::new(configs, all).unwrap()
    }

    fn info(node: NodeId) -> Member {
        Member { name: format!("product-{}", node.member()), address: "there".into() }
    }

    fn present(of: &[(u64, u64)]) -> BTreeMap<NodeId, String> {
        nodes(of).into_iter().map(|node| (node, "there".into())).collect()
    }

    const INITIAL: &[(u64, u64)] = &[(0, 1), (1, 1), (2, 1)];

    #[test]
    fn unreachable_voters_cause_no_change() {
        let initial = membership(&[INITIAL], &[]);
        for connected in [&[(1, 1), (2, 1)][..], &[(2, 1)], &[]] {
            assert_eq!(next_step(&initial, &present(connected), |_| true), None);
        }
    }

    #[test]
    fn a_new_disk_joins_as_a_learner_and_is_promoted_once_caught_up() {
        let connected = present(&[(1, 2), (2, 1)]);
        let initial = membership(&[INITIAL], &[]);
        assert_eq!(
            next_step(&initial, &connected, |_| true),
            Some(Step::AddLearner(node(1, 2), info(node(1, 2))))
        );
        let learning = membership(&[INITIAL], &[(1, 2)]);
        assert_eq!(next_step(&learning, &connected, |_| false), None);
        assert_eq!(
            next_step(&learning, &connected, |_| true),
            Some(Step::Promote(nodes(&[(0, 1), (1, 2), (2, 1)])))
        );
        let replaced = membership(&[&[(0, 1), (1, 2), (2, 1)]], &[]);
        assert_eq!(next_step(&replaced, &connected, |_| true), None);
    }

    #[test]
    fn a_learner_has_caught_up_within_the_lag_bound() {
        let (leader, learner, last) = (node(0, 1), node(1, 2), 1000);
        let with = |matching: Option<u64>| {
            let matching = matching.map(|index| LogId::new(LeaderId { term: 1, node_id: leader }, index));
            let replication = Some(BTreeMap::from([(learner, matching)]));
            let metrics = Metrics { last_log_index: Some(last), replication, ..Metrics::new_initial(leader) };
            has_caught_up(&metrics, learner)
        };
        assert_eq!([None, Some(last - LAG_MAX - 1), Some(last - LAG_MAX)].map(with), [false, false, true]);
    }

    #[test]
    fn a_joint_configuration_is_finished_first() {
        let after: &[(u64, u64)] = &[(0, 1), (1, 2), (2, 1)];
        let joint = membership(&[INITIAL, after], &[]);
        let connected = present(&[(1, 2), (2, 2)]);
        assert_eq!(next_step(&joint, &connected, |_| true), Some(Step::Finish(nodes(after))));
    }

    #[test]
    fn a_learner_is_removed_only_when_another_disk_has_its_id() {
        let learning = membership(&[INITIAL], &[(1, 2)]);
        assert_eq!(next_step(&learning, &present(&[(2, 1)]), |_| false), None);
        let connected = present(&[(1, 3), (2, 1)]);
        assert_eq!(next_step(&learning, &connected, |_| false), Some(Step::RemoveLearners(nodes(&[(1, 2)]))));
    }

    #[test]
    fn an_unknown_member_id_is_ignored() {
        let initial = membership(&[INITIAL], &[]);
        assert_eq!(next_step(&initial, &present(&[(1, 1), (2, 1), (3, 1)]), |_| true), None);
    }

    #[test]
    fn a_node_that_is_being_added_is_replaced_if_it_loses_its_disk() {
        let learning = membership(&[INITIAL], &[(3, 1)]);
        let connected = present(&[(1, 1), (2, 1), (3, 2)]);
        let added = Step::AddLearner(node(3, 2), info(node(3, 1)));
        assert_eq!(next_step(&learning, &connected, |_| false), Some(added));
        let learning = membership(&[INITIAL], &[(3, 1), (3, 2)]);
        assert_eq!(next_step(&learning, &connected, |_| false), Some(Step::RemoveLearners(nodes(&[(3, 1)]))));
    }

    #[test]
    fn an_added_member_is_promoted() {
        let learning = membership(&[INITIAL], &[(3, 1)]);
        let connected = present(&[(1, 1), (2, 1), (3, 1)]);
        assert_eq!(
            next_step(&learning, &connected, |_| true),
            Some(Step::Promote(nodes(&[(0, 1), (1, 1), (2, 1), (3, 1)])))
        );
    }
}
