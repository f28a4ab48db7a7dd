//! Who leads the group, and who belongs to it: found out by asking nodes for their status, now and then and when commands fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::status_reply::Group;
use agora_proto::database::{RaftStatus, StatusRequest};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::node::Node;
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

    fn learn(&self, index: Option<usize>) {
        self.index.store(index.unwrap_or(NOBODY), Ordering::Relaxed);
    }
}

/// What a node's status adds to what is known.
#[derive(Debug, PartialEq, Eq)]
enum News {
    Leads(usize),
    NobodyLeads,
    /// The group was founded anew, and counts its terms and its log from the beginning.
    FoundedAnew,
    Nothing,
}

/// What has been heard of terms: a node that is cut off from the others goes on telling of an old leader.
#[derive(Default)]
struct Terms {
    /// The latest in which somebody was known to lead.
    latest: u64,
    /// The nodes that have told of the leader of an earlier one since anybody has told of that one's.
    behind: BTreeSet<usize>,
}

impl Terms {
    /// Weighs what one of so many nodes has said, if anything: its term, and who leads in it.
    fn weigh(
        &mut self,
        asked: usize,
        said: Option<(u64, Option<usize>)>,
        nodes: usize,
        hint: Option<usize>,
    ) -> News {
        match said {
            Some((term, Some(leader))) if term >= self.latest => {
                *self = Terms { latest: term, ..Terms::default() };
                News::Leads(leader)
            }
            Some((_, Some(_))) => {
                self.behind.insert(asked);
                // Of any majority one has voted in the latest term.
                if 2 * self.behind.len() <= nodes {
                    return News::Nothing;
                }
                *self = Terms::default();
                News::FoundedAnew
            }
            Some((term, None)) if term > self.latest => News::NobodyLeads,
            // That a follower is unwell says nothing of its leader.
            _ if hint == Some(asked) => News::NobodyLeads,
            _ => News::Nothing,
        }
    }
}

/// Asks for who leads, and who the members are, until told to stop: one node after the other, so that a dead one does not block
/// the view. `came` is told of nodes that are new.
pub(crate) async fn watch(
    leader: Arc<Leader>,
    nodes: Arc<Nodes>,
    connect_timeout: Duration,
    came: impl Fn(Arc<Node>),
    stop: CancellationToken,
) {
    let watched = async {
        let mut terms = Terms::default();
        for turn in 0_usize.. {
            let all = nodes.all();
            let present: Vec<_> = all.iter().enumerate().filter(|(_, node)| !node.was_let_go()).collect();
            let mut pause = ASK_SOON;
            if let Some(&(asked, node)) = present.get(turn % present.len().max(1)) {
                let told = match node.channel(connect_timeout) {
                    Ok(channel) => ask(channel).await,
                    Err(_) => None,
                };
                let said = told.map(|raft| {
                    nodes.learn(raft.members_since, &raft.members).into_iter().for_each(&came);
                    (raft.term, nodes.place_of(&raft.leader))
                });
                match terms.weigh(asked, said, present.len(), leader.index()) {
                    News::Leads(index) => {
                        leader.learn(Some(index));
                        pause = ASK_AGAIN;
                    }
                    News::NobodyLeads => leader.learn(None),
                    News::FoundedAnew => nodes.believe_any_age(),
                    News::Nothing => {}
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
    use super::*;

    #[test]
    fn a_leader_is_forgotten_if_it_is_unwell_itself_or_a_later_term_has_begun() {
        let mut terms = Terms::default();
        let mut weigh = |asked, said| terms.weigh(asked, said, 5, Some(2));
        assert_eq!(weigh(0, Some((7, Some(2)))), News::Leads(2));
        for unwell in [None, Some((7, None)), Some((3, None))] {
            assert_eq!((weigh(1, unwell), weigh(2, unwell)), (News::Nothing, News::NobodyLeads));
        }
        assert_eq!(weigh(1, Some((8, None))), News::NobodyLeads);
    }

    #[test]
    fn an_earlier_term_is_believed_of_a_majority_only() {
        let mut terms = Terms::default();
        let mut weigh = |asked, term| terms.weigh(asked, Some((term, Some(4))), 5, None);
        for _ in 0..3 {
            assert_eq!(weigh(0, 7), News::Leads(4));
            assert_eq!([3, 4, 3].map(|cut_off| weigh(cut_off, 1)), [const { News::Nothing }; 3]);
        }
        assert_eq!([0, 1].map(|asked| weigh(asked, 1)), [News::FoundedAnew, News::Leads(4)]);
    }
}
