//! Discovers a Raft group's leader and members by polling node status, periodically and after a failed call.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use agora_net::Channel;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::status_reply::Group;
use agora_proto::database::{RaftStatus, StatusRequest};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::connector::{Connector, STATUS_BYTES_MAX};
use crate::node::{Health, Node};
use crate::nodes::{FollowedGroup, Nodes};

/// Poll intervals with and without a responsive leader.
const SLOW_POLL: Duration = Duration::from_secs(1);
const FAST_POLL: Duration = Duration::from_millis(50);
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_millis(500);
const UNKNOWN: usize = usize::MAX;

/// The leader hint. A wrong one costs a hop, not correctness.
pub(crate) struct Leader {
    index: AtomicUsize,
    invalidated: Notify,
}

impl Leader {
    pub(crate) fn unknown() -> Self {
        Leader { index: AtomicUsize::new(UNKNOWN), invalidated: Notify::new() }
    }

    pub(crate) fn index(&self) -> Option<usize> {
        Some(self.index.load(Ordering::Relaxed)).filter(|index| *index != UNKNOWN)
    }

    /// Clears the hint if it names this node, to which a call has failed.
    pub(crate) fn invalidate(&self, index: usize) {
        let cleared = self.index.compare_exchange(index, UNKNOWN, Ordering::Relaxed, Ordering::Relaxed);
        if cleared.is_ok() {
            self.invalidated.notify_one();
        }
    }

    pub(crate) fn learn(&self, index: Option<usize>) {
        self.index.store(index.unwrap_or(UNKNOWN), Ordering::Relaxed);
    }
}

#[derive(Default)]
struct GroupView {
    group: FollowedGroup,
    /// The latest term with a known leader. A partitioned node keeps reporting the leader of an earlier one.
    term: u64,
}

impl GroupView {
    /// Applies a node's status, or its failure to answer. Returns whether it named the current leader.
    fn observe(
        &mut self,
        polled: usize,
        status: Option<RaftStatus>,
        leader: &Leader,
        nodes: &Nodes,
        on_added: impl Fn(Arc<Node>),
    ) -> bool {
        let status = status.filter(|raft| self.accept_group(raft.group, polled, nodes));
        if let Some(raft) = &status {
            nodes.learn(raft.members_since, &raft.members).into_iter().for_each(on_added);
        }
        match status.map(|raft| (raft.term, nodes.index_of(&raft.leader))) {
            Some((term, Some(hint))) if term >= self.term => {
                self.term = term;
                leader.learn(Some(hint));
                return true;
            }
            Some((term, None)) if term > self.term => leader.learn(None),
            _ if leader.index() == Some(polled) => leader.learn(None),
            // An unhealthy follower says nothing about the leader.
            _ => {}
        }
        false
    }

    /// Whether a status with this group id counts. Terms start again in a new group.
    fn accept_group(&mut self, id: u64, polled: usize, nodes: &Nodes) -> bool {
        let before = self.group.id();
        let counts = self.group.accept(id, polled, nodes);
        if self.group.id() != before {
            self.term = 0;
        }
        counts
    }
}

/// Polls the nodes round-robin, so that a dead one can't hide the leader. Calls `on_added` for each new
/// member.
pub(crate) async fn watch(
    leader: Arc<Leader>,
    nodes: Arc<Nodes>,
    connector: Connector,
    on_added: impl Fn(Arc<Node>),
    stop: CancellationToken,
) {
    let watched = async {
        let mut view = GroupView::default();
        for turn in 0_usize.. {
            let all = nodes.all();
            let present: Vec<_> = all.iter().enumerate().filter(|(_, node)| !node.is_removed()).collect();
            let mut pause = FAST_POLL;
            if let Some(&(polled, node)) = present.get(turn % present.len().max(1)) {
                let status = match connector.channel(node) {
                    Ok(channel) if node.is_ours() && !is_silent(node) => raft_status(channel).await,
                    _ => None,
                };
                let is_known = view.observe(polled, status, &leader, &nodes, &on_added);
                // A silent leader is about to be replaced.
                let hint = leader.index().and_then(|index| nodes.get(index));
                if is_known && !hint.is_some_and(|node| is_silent(&node)) {
                    pause = SLOW_POLL;
                }
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = leader.invalidated.notified() => tokio::time::sleep(FAST_POLL).await,
            }
        }
    };
    tokio::select! {
        () = watched => {}
        () = stop.cancelled() => {}
    }
}

fn is_silent(node: &Node) -> bool {
    node.health(Instant::now()) == Health::Silent
}

async fn raft_status(channel: Channel) -> Option<RaftStatus> {
    match group_status(channel).await? {
        Group::Raft(raft) => Some(raft),
        Group::Broadcast(_) => None,
    }
}

/// The group part of a node's status, if it answers.
pub(crate) async fn group_status(channel: Channel) -> Option<Group> {
    let mut client = DatabaseClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX);
    let polled = client.status(StatusRequest::default());
    tokio::time::timeout(POLL_TIMEOUT, polled).await.ok()?.ok()?.into_inner().group
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use agora_proto::database::RaftMember;

    use super::*;

    struct Client(GroupView, Leader, Nodes);

    impl Client {
        /// Three nodes, named after their indexes.
        fn new() -> Client {
            let nodes = (0..3).map(|n| Arc::new(Node::new(n.to_string(), ([127, 0, 0, 1], n).into())));
            Client(GroupView::default(), Leader::unknown(), Nodes::new(nodes.collect(), BTreeMap::new()))
        }

        /// Returns the resulting leader hint.
        fn observe(&mut self, polled: usize, status: Option<RaftStatus>) -> Option<usize> {
            self.0.observe(polled, status, &self.1, &self.2, drop);
            self.1.index()
        }
    }

    fn status(term: u64, leader: &str) -> Option<RaftStatus> {
        Some(RaftStatus { term, leader: leader.into(), ..RaftStatus::default() })
    }

    #[test]
    fn the_hint_is_cleared_by_an_unhealthy_leader_or_a_later_term() {
        let mut client = Client::new();
        for unhealthy in [None, status(7, ""), status(3, "1")] {
            assert_eq!(client.observe(0, status(7, "2")), Some(2));
            assert_eq!(client.observe(1, unhealthy.clone()), Some(2));
            assert_eq!(client.observe(2, unhealthy), None);
        }
        client.observe(0, status(7, "2"));
        assert_eq!(client.observe(1, status(8, "")), None);
    }

    #[test]
    fn a_new_group_is_followed_once_a_majority_reports_it() {
        let of = |group, members_since, term, leader: &str, names: &str| {
            let member = |name: char| RaftMember {
                name: name.into(),
                address: "127.0.0.1:9".into(),
                votes: true,
                seat: 0,
            };
            let members = names.chars().map(member).collect();
            status(term, leader).map(|status| RaftStatus { group, members_since, members, ..status })
        };
        let (old, new) = (of(11, 50_000, 7, "0", "012"), of(22, 9, 1, "3", "0123"));
        let mut client = Client::new();
        assert_eq!(client.observe(0, old.clone()), Some(0));
        assert_eq!(client.observe(1, new.clone()), Some(0), "one of three");
        assert_eq!(client.observe(0, old.clone()), Some(0));
        assert_eq!(client.observe(2, new), Some(3));
        assert_eq!(client.observe(0, old), Some(3));
    }
}
