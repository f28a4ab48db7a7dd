//! Whom of its followers a leader asks first, and what it keeps from the others for a moment.
//!
//! A write is done when a majority has it, and a read when a majority has confirmed the leader. So both go at once to as many
//! followers as that takes, those that would be the first to stand for election. The others, the spares, are asked when
//! that is not done a few milliseconds later. Otherwise they get the writes some time later, many at once. Egalitarian Paxos
//! calls that thrifty.
//!
//! Who leaves the leader without an answer is passed over, and so is whoever is not connected or lacks much of the log. A
//! follower that has to answer a read needs the log up to some index, and learns up to which from the leader: none of that is
//! kept from it any more (`Thrift::wants`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::link::Links;
use super::membership::has_caught_up;
use super::types::{Membership, NodeId};
use super::view::Metrics;

/// After this time spares are asked for what is not done.
pub(crate) const SPARES_WAIT: Duration = Duration::from_millis(5);
/// Who has left a request without an answer for so long is not counted on.
const LATE: Duration = Duration::from_millis(20);
/// When the first ones turn out to be late, all are asked at once for so long.
const DOUBT: Duration = Duration::from_millis(100);

/// What a leader knows of its followers. All clones are the same.
#[derive(Clone, Debug)]
pub(crate) struct Thrift {
    me: NodeId,
    links: Links,
    followers: Arc<Mutex<BTreeMap<NodeId, Arc<Follower>>>>,
    in_doubt_until: Arc<Mutex<Option<Instant>>>,
}

/// One of them.
#[derive(Debug, Default)]
pub(crate) struct Follower {
    /// Up to this index it needs the log, and has to know that it is committed.
    wants: watch::Sender<u64>,
    /// Since when it owes an answer.
    owes: Mutex<Option<Instant>>,
    /// It needs a snapshot, has refused the last one, and is sent none at the moment.
    pub(crate) refuses_snapshots: AtomicBool,
}

impl Follower {
    /// Waits until it needs more of the log than up to this index.
    pub(crate) async fn wants_more_than(&self, index: u64) {
        // There is no error as long as there is a sender, which `self` has.
        let _ = self.wants.subscribe().wait_for(|wanted| *wanted > index).await;
    }

    fn wants(&self, index: u64) {
        self.wants.send_if_modified(|wanted| {
            let is_more = index > *wanted;
            *wanted = index.max(*wanted);
            is_more
        });
    }

    /// Notes that it is asked for something.
    pub(crate) fn asked(&self) {
        self.owes.lock().get_or_insert_with(Instant::now);
    }

    /// Notes that it has answered.
    pub(crate) fn answered(&self) {
        *self.owes.lock() = None;
    }

    fn is_late(&self) -> bool {
        self.owes.lock().is_some_and(|since| since.elapsed() >= LATE)
    }
}

impl Thrift {
    pub(crate) fn new(me: NodeId, links: Links) -> Thrift {
        Thrift { me, links, followers: Arc::default(), in_doubt_until: Arc::default() }
    }

    /// What is known of a follower, for whoever replicates to it. It is forgotten when nobody does any more.
    pub(crate) fn follower(&self, node: NodeId) -> Arc<Follower> {
        let mut followers = self.followers.lock();
        followers.retain(|_, follower| Arc::strong_count(follower) > 1);
        Arc::clone(followers.entry(node).or_default())
    }

    /// Notes that a node needs the log up to this index, which is committed.
    pub(crate) fn wants(&self, node: NodeId, index: u64) {
        if let Some(follower) = self.followers.lock().get(&node) {
            follower.wants(index);
        }
    }

    /// Whether a node is left alone for a while because it has refused a snapshot.
    pub(crate) fn refuses_snapshots(&self, node: NodeId) -> bool {
        self.followers
            .lock()
            .get(&node)
            .is_some_and(|follower| follower.refuses_snapshots.load(Ordering::Relaxed))
    }

    /// Notes that a spare was asked and has answered before a majority had.
    pub(crate) fn doubt(&self) {
        *self.in_doubt_until.lock() = Some(Instant::now() + DOUBT);
    }

    /// The voters to ask first: with this node they are a majority.
    pub(crate) fn first(&self, metrics: &Metrics) -> BTreeSet<NodeId> {
        let followers = self.followers.lock();
        let is_late = |node| followers.get(&node).is_some_and(|follower| follower.is_late());
        let in_doubt = self.in_doubt_until.lock().is_some_and(|until| Instant::now() < until);
        let counts =
            |node| !in_doubt && self.links.is_up(node) && has_caught_up(metrics, node) && !is_late(node);
        first(metrics.membership_config.membership(), self.me, counts)
    }
}

/// Those that complete this leader's majority. All others where there are none such, or where it has no vote itself.
fn first(membership: &Membership, me: NodeId, counts: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
    let votes = membership.voter_ids().any(|voter| voter == me);
    match rest_of_majority(membership, me, None, counts).filter(|_| votes) {
        Some(rest) => rest.into_iter().collect(),
        None => membership.voter_ids().filter(|voter| *voter != me).collect(),
    }
}

/// The next voters behind the leader that can be counted on, as many as make a majority with it and a follower that is known to agree.
/// None where it takes more than one majority, or where there are too few.
pub(crate) fn rest_of_majority(
    membership: &Membership,
    leader: NodeId,
    agrees: Option<NodeId>,
    counts: impl Fn(NodeId) -> bool,
) -> Option<Vec<NodeId>> {
    let [voters] = membership.get_joint_config().as_slice() else { return None };
    let is_sure = |voter: NodeId| voter == leader || Some(voter) == agrees;
    let needed =
        (voters.len() / 2 + 1).saturating_sub(voters.iter().filter(|voter| is_sure(**voter)).count());
    let behind = voters.range((Excluded(leader), Unbounded)).chain(voters.range(..leader)).copied();
    let rest: Vec<NodeId> = behind.filter(|voter| !is_sure(*voter) && counts(*voter)).take(needed).collect();
    (rest.len() == needed).then_some(rest)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::super::types::Member;
    use super::*;

    fn node(seat: usize) -> NodeId {
        NodeId::new(seat, 7)
    }

    fn membership(configs: &[&[usize]]) -> Membership {
        let configs: Vec<BTreeSet<NodeId>> =
            configs.iter().map(|seats| seats.iter().map(|seat| node(*seat)).collect()).collect();
        let nodes: BTreeMap<NodeId, Member> =
            configs.iter().flatten().map(|node| (*node, Member::default())).collect();
        Membership::new(configs, nodes)
    }

    /// Whom the node in a seat asks first, by their seats.
    fn asked(configs: &[&[usize]], me: usize, silent: &[usize]) -> Vec<usize> {
        let counts = |node: NodeId| !silent.contains(&node.seat());
        first(&membership(configs), node(me), counts).into_iter().map(NodeId::seat).collect()
    }

    #[test]
    fn as_many_are_asked_first_as_make_a_majority_and_the_next_to_lead_are_among_them() {
        assert_eq!(asked(&[&[0, 1, 2, 3, 4]], 0, &[]), [1, 2]);
        assert_eq!(asked(&[&[0, 1, 2, 3, 4]], 3, &[]), [0, 4]);
        assert_eq!(asked(&[&[0, 1, 2, 3]], 1, &[]), [2, 3]);
        assert_eq!(asked(&[&[0, 1, 2]], 2, &[]), [0]);
        assert!(asked(&[&[0]], 0, &[]).is_empty());
    }

    #[test]
    fn the_silent_are_passed_over_unless_they_are_needed() {
        assert_eq!(asked(&[&[0, 1, 2, 3, 4]], 0, &[1]), [2, 3]);
        assert_eq!(asked(&[&[0, 1, 2, 3, 4]], 0, &[1, 2, 4]), [1, 2, 3, 4]);
    }

    #[test]
    fn all_are_asked_while_the_voters_change_and_by_who_is_none() {
        assert_eq!(asked(&[&[0, 1, 2], &[0, 1, 3]], 0, &[]), [1, 2, 3]);
        assert_eq!(asked(&[&[0, 1, 2]], 4, &[]), [0, 1, 2]);
    }

    /// Whom the node in a seat asks besides the leader, which has the seat 3.
    fn witnesses(configs: &[&[usize]], reader: usize, silent: &[usize]) -> Option<Vec<usize>> {
        let counts = |node: NodeId| !silent.contains(&node.seat());
        let rest = rest_of_majority(&membership(configs), node(3), Some(node(reader)), counts)?;
        Some(rest.into_iter().map(NodeId::seat).collect())
    }

    #[test]
    fn a_follower_with_a_vote_stands_in_for_one_of_them() {
        let five: &[&[usize]] = &[&[0, 1, 2, 3, 4]];
        assert_eq!(witnesses(five, 1, &[]).unwrap(), [4]);
        assert_eq!(witnesses(five, 4, &[]).unwrap(), [0]);
        assert_eq!(witnesses(five, 1, &[4, 0]).unwrap(), [2]);
        assert_eq!(witnesses(five, 5, &[]).unwrap(), [4, 0], "a learner");
        assert!(witnesses(&[&[1, 2, 3]], 1, &[]).unwrap().is_empty());
    }

    #[test]
    fn none_are_named_if_they_would_not_be_enough() {
        assert_eq!(witnesses(&[&[0, 1, 2, 3, 4]], 5, &[0, 1, 2]), None);
        assert_eq!(witnesses(&[&[0, 1, 2, 3, 4], &[1, 2, 3, 4, 5]], 1, &[]), None);
    }

    #[tokio::test(start_paused = true)]
    async fn who_owes_an_answer_for_long_is_late_until_it_answers() {
        let follower = Follower::default();
        follower.asked();
        assert!(!follower.is_late());
        tokio::time::advance(LATE).await;
        follower.asked();
        assert!(follower.is_late());
        follower.answered();
        assert!(!follower.is_late());
    }

    #[test]
    fn what_a_follower_wants_does_not_become_less() {
        let follower = Follower::default();
        let wants_more_than = |index| follower.wants_more_than(index).now_or_never().is_some();
        assert!(!wants_more_than(0));
        follower.wants(5);
        follower.wants(3);
        assert!(wants_more_than(4) && !wants_more_than(5));
    }
}
