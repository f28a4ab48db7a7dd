//! Who leads the group, and who belongs to it: found out by asking nodes for their status, now and then and when commands fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::status_reply::Group;
use agora_proto::database::{RaftStatus, StatusRequest};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::keeper::Connector;
use crate::node::{Health, Node};
use crate::nodes::Nodes;

/// How often a group that works is asked, and how soon one that does not.
const ASK_AGAIN: Duration = Duration::from_secs(1);
const ASK_SOON: Duration = Duration::from_millis(50);
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
const NOBODY: usize = usize::MAX;

/// What is known of the leader. A wrong hint costs a hop, not correctness.
pub(crate) struct Leader {
    index: AtomicUsize,
    doubted: Notify,
}

impl Leader {
    pub(crate) fn unknown() -> Self {
        Leader { index: AtomicUsize::new(NOBODY), doubted: Notify::new() }
    }

    pub(crate) fn index(&self) -> Option<usize> {
        Some(self.index.load(Ordering::Relaxed)).filter(|index| *index != NOBODY)
    }

    /// A command to this node failed: it may have lost its lead.
    pub(crate) fn doubt(&self, index: usize) {
        let forgot = self.index.compare_exchange(index, NOBODY, Ordering::Relaxed, Ordering::Relaxed);
        if forgot.is_ok() {
            self.doubted.notify_one();
        }
    }

    pub(crate) fn learn(&self, index: Option<usize>) {
        self.index.store(index.unwrap_or(NOBODY), Ordering::Relaxed);
    }
}

/// Which founding of the group is followed, and how far it is known to have come.
#[derive(Default)]
struct Followed {
    /// 0 as long as no node has told one.
    name: u64,
    /// The latest in which somebody was known to lead: a node that is cut off from the others goes on telling of an old leader.
    term: u64,
    /// The nodes that have told another name when they were last asked.
    strangers: BTreeSet<usize>,
}

impl Followed {
    /// Takes in what the node in this place has said, if anything. Tells whether that was who leads.
    fn hear(
        &mut self,
        asked: usize,
        told: Option<RaftStatus>,
        leader: &Leader,
        nodes: &Nodes,
        came: impl Fn(Arc<Node>),
    ) -> bool {
        let told = told.filter(|raft| self.is_or_becomes(raft.group, asked, nodes));
        if let Some(raft) = &told {
            nodes.learn(raft.members_since, &raft.members).into_iter().for_each(came);
        }
        match told.map(|raft| (raft.term, nodes.place_of(&raft.leader))) {
            Some((term, Some(leads))) if term >= self.term => {
                self.term = term;
                leader.learn(Some(leads));
                return true;
            }
            Some((term, None)) if term > self.term => leader.learn(None),
            _ if leader.index() == Some(asked) => leader.learn(None),
            // That a follower is unwell says nothing of its leader.
            _ => {}
        }
        false
    }

    /// Whether a node that tells this name is of the group. One that was founded anew is followed once most nodes belong to it.
    fn is_or_becomes(&mut self, name: u64, asked: usize, nodes: &Nodes) -> bool {
        if [0, self.name].contains(&name) {
            self.strangers.remove(&asked);
            return true;
        }
        self.strangers.insert(asked);
        let present = nodes.all().iter().filter(|node| !node.was_let_go()).count();
        let is_followed = self.name == 0 || 2 * self.strangers.len() > present;
        if is_followed {
            *self = Followed { name, ..Followed::default() };
            nodes.believe_any_age();
        }
        is_followed
    }
}

/// Asks for who leads, and who the members are, until told to stop: one node after the other, so that a dead one does not block
/// the view. `came` is told of nodes that are new.
pub(crate) async fn watch(
    leader: Arc<Leader>,
    nodes: Arc<Nodes>,
    connector: Connector,
    came: impl Fn(Arc<Node>),
    stop: CancellationToken,
) {
    let watched = async {
        let mut followed = Followed::default();
        for turn in 0_usize.. {
            let all = nodes.all();
            let present: Vec<_> = all.iter().enumerate().filter(|(_, node)| !node.was_let_go()).collect();
            let mut pause = ASK_SOON;
            if let Some(&(asked, node)) = present.get(turn % present.len().max(1)) {
                let told = match node.channel(&connector) {
                    Ok(channel) if !is_silent(node) => ask(channel).await,
                    _ => None,
                };
                let is_known = followed.hear(asked, told, &leader, &nodes, &came);
                // A silent leader is about to be replaced.
                let leads = leader.index().and_then(|index| nodes.get(index));
                if is_known && !leads.is_some_and(|node| is_silent(&node)) {
                    pause = ASK_AGAIN;
                }
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = leader.doubted.notified() => tokio::time::sleep(ASK_SOON).await,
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

async fn ask(channel: Channel) -> Option<RaftStatus> {
    match ask_for_group(channel).await? {
        Group::Raft(raft) => Some(raft),
        Group::Broadcast(_) => None,
    }
}

/// What a node says of its group, if it answers.
pub(crate) async fn ask_for_group(channel: Channel) -> Option<Group> {
    let mut client = DatabaseClient::new(channel);
    let asked = client.status(StatusRequest::default());
    tokio::time::timeout(ANSWER_WITHIN, asked).await.ok()?.ok()?.into_inner().group
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use agora_proto::database::RaftMember;

    use super::*;

    struct Client(Followed, Leader, Nodes);

    impl Client {
        /// Of three nodes, which are called by their places.
        fn new() -> Client {
            let nodes = (0..3).map(|n| Arc::new(Node::new(n.to_string(), ([127, 0, 0, 1], n).into())));
            Client(Followed::default(), Leader::unknown(), Nodes::new(nodes.collect(), BTreeMap::new()))
        }

        /// Whom it takes for the leader afterwards.
        fn hears(&mut self, asked: usize, told: Option<RaftStatus>) -> Option<usize> {
            self.0.hear(asked, told, &self.1, &self.2, drop);
            self.1.index()
        }
    }

    fn status(term: u64, leader: &str) -> Option<RaftStatus> {
        Some(RaftStatus { term, leader: leader.into(), ..RaftStatus::default() })
    }

    #[test]
    fn a_leader_is_forgotten_if_it_is_unwell_itself_or_a_later_term_has_begun() {
        let mut client = Client::new();
        for unwell in [None, status(7, ""), status(3, "1")] {
            assert_eq!(client.hears(0, status(7, "2")), Some(2));
            assert_eq!(client.hears(1, unwell.clone()), Some(2));
            assert_eq!(client.hears(2, unwell), None);
        }
        client.hears(0, status(7, "2"));
        assert_eq!(client.hears(1, status(8, "")), None);
    }

    #[test]
    fn a_group_that_was_founded_anew_is_followed_whatever_is_left_of_the_old_one() {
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
        assert_eq!(client.hears(0, old.clone()), Some(0));
        assert_eq!(client.hears(1, new.clone()), Some(0), "one of three");
        assert_eq!(client.hears(0, old.clone()), Some(0));
        assert_eq!(client.hears(2, new), Some(3));
        assert_eq!(client.hears(0, old), Some(3));
    }
}
