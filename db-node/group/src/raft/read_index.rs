//! Confirms, for all reads that wait, that this node still leads, and says up to where they must see the log.
//!
//! It is the read index of Raft (Ongaro's dissertation, 6.4), with a question of its own in the place of a heartbeat: whether a
//! peer has taken part in anything newer than this leader's election. As long as a majority has not, nobody else can have
//! been elected, nor have committed anything. A node notes a vote before it lets anybody know of it, so the answer takes neither
//! openraft nor a disk. A follower that wants to read gives its own answer along with its question, and mostly asks the others itself
//! (see `witnesses`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::log_store::LogStore;
use super::membership::is_majority;
use super::roster::SEATS_MAX;
use super::thrift::{SPARES_WAIT, Thrift};
use super::types::{Membership, NodeId, Vote};
use super::view::{Metrics, View};
use super::wire;
use crate::runtime;

/// Who may wait for a confirmation; more are told that there is none.
const WAITING_MAX: usize = 4096;
/// Confirmations under way at a time: a node that came too late for one need not wait for its end.
const UNDER_WAY: usize = 2;
/// How long peers may take to confirm, and a new leader's first entry to be committed.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(1000);

/// Asks for confirmations, and answers other leaders' questions. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReadIndex {
    queue: mpsc::Sender<Reader>,
    leader: Leader,
}

/// A node that wants to read, and where to send the index.
struct Reader {
    node: NodeId,
    /// Its vote after its reads had begun, if it has told that.
    vote: Option<Vote>,
    answer: oneshot::Sender<Option<u64>>,
}

impl ReadIndex {
    /// A confirmer, and its task, which ends when all clones of the confirmer are dropped.
    pub(crate) fn new(
        view: View,
        log: LogStore,
        thrift: Thrift,
    ) -> (ReadIndex, impl Future<Output = ()> + use<>) {
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        let leader = Leader { view, log, thrift };
        (ReadIndex { queue, leader: leader.clone() }, leader.run(waiting))
    }

    /// The index up to which the state of a node must be applied to answer a read that began before this call. None if this
    /// node does not lead, or can't make sure that it does. `vote` is that node's, from after the read began.
    pub(crate) async fn confirm(&self, node: NodeId, vote: Option<Vote>) -> Option<u64> {
        let (answer, answered) = oneshot::channel();
        self.queue.try_send(Reader { node, vote, answer }).ok()?;
        answered.await.ok()?
    }

    /// As [`confirm`](Self::confirm), for a peer. If it names witnesses, the index counts only once it has heard from them.
    pub(crate) async fn answer(&self, peer: NodeId, question: pb::ReadIndex) -> Option<u64> {
        let vote = question.vote.map(wire::vote);
        match vote.and_then(|vote| self.leader.witnessed(peer, vote, &question.witnesses)) {
            Some(index) => Some(index),
            None => self.confirm(peer, vote).await,
        }
    }

    /// Whether this node has taken part in nothing newer than this vote.
    pub(crate) fn knows_none_above(&self, vote: Vote) -> bool {
        self.leader.log.vote() <= Some(vote)
    }
}

#[derive(Clone)]
struct Leader {
    view: View,
    log: LogStore,
    thrift: Thrift,
}

impl Leader {
    async fn run(self, mut waiting: mpsc::Receiver<Reader>) {
        let under_way = Arc::new(Semaphore::new(UNDER_WAY));
        while let Some(first) = waiting.recv().await {
            let Ok(permit) = Arc::clone(&under_way).acquire_owned().await else { return };
            let mut sharing = vec![first];
            while let Ok(next) = waiting.try_recv() {
                sharing.push(next);
            }
            let leader = self.clone();
            runtime::spawn(async move {
                let confirmed = leader.confirm(&sharing).await;
                drop(permit);
                for reader in sharing {
                    // Whoever no longer waits needs no answer.
                    let _ = reader.answer.send(confirmed);
                }
            });
        }
    }

    /// The vote by which this node leads, as far as it knows.
    fn vote(&self) -> Option<Vote> {
        self.log
            .vote()
            .filter(|vote| vote.is_committed() && vote.leader_id().voted_for() == Some(self.view.me))
    }

    /// The index for a peer that has this vote, if it is known, and nobody but its witnesses need be asked.
    fn witnessed(&self, peer: NodeId, its_vote: Vote, witnesses: &[u64]) -> Option<u64> {
        let vote = self.vote().filter(|vote| its_vote <= *vote)?;
        let index = self.committed_by(vote)?;
        let witnesses = witnesses.iter().take(SEATS_MAX).copied().map(NodeId::from);
        let confirming = witnesses.chain([peer, self.view.me]).collect();
        let are_enough = is_majority(self.view.metrics().membership_config.membership(), &confirming);
        are_enough.then_some(index).inspect(|index| self.thrift.wants(peer, *index))
    }

    async fn confirm(&self, readers: &[Reader]) -> Option<u64> {
        let vote = self.vote()?;
        let confirmed = async {
            let index = self.committed(vote).await?;
            readers.iter().for_each(|reader| self.thrift.wants(reader.node, index));
            self.is_highest(vote, witness(readers, vote)).await.then_some(index)
        };
        timeout(CONFIRM_TIMEOUT, confirmed).await.ok().flatten()
    }

    /// Up to where the log is committed. A new leader does not know that until it has committed something itself: that is waited
    /// for. None: it leads no more.
    async fn committed(&self, vote: Vote) -> Option<u64> {
        let committed = || self.committed_by(vote);
        // openraft tells of its metrics whenever anything has happened.
        let is_over = |now: &Metrics| now.running_state.is_err() || now.vote > vote;
        self.view.metrics_changes().wait_for(|now| committed().is_some() || is_over(now)).await.ok()?;
        committed()
    }

    fn committed_by(&self, vote: Vote) -> Option<u64> {
        self.log.committed().filter(|id| id.leader_id == vote.leader_id).map(|id| id.index)
    }

    /// Whether a majority knows of no higher vote than this one of this node's. The witness has said so already.
    async fn is_highest(&self, vote: Vote, witness: Option<NodeId>) -> bool {
        let (membership, first) = {
            let metrics = self.view.metrics();
            (metrics.membership_config.membership().clone(), self.thrift.first(&metrics))
        };
        let question = Request::ConfirmLeader(pb::ConfirmLeader { vote: Some(wire::vote_to_pb(vote)) });
        let ask = |voter: NodeId| {
            let (links, question) = (&self.view.links, question.clone());
            async move { (voter, links.request(voter, question).await) }
        };
        let mut confirmed: BTreeSet<NodeId> = witness.into_iter().chain([self.view.me]).collect();
        let first = still_needed(&membership, &confirmed, first);
        let mut spares: BTreeSet<NodeId> = membership.voter_ids().collect();
        spares.retain(|voter| !confirmed.contains(voter) && !first.contains(voter));
        let mut replies: FuturesUnordered<_> = first.into_iter().map(ask).collect();
        let mut spares_turn = std::pin::pin!(sleep(SPARES_WAIT));
        while !is_majority(&membership, &confirmed) {
            let reply = runtime::select! {
                reply = replies.next(), if !replies.is_empty() => reply,
                () = &mut spares_turn, if !spares.is_empty() => None,
                else => return false,
            };
            match reply {
                Some((voter, Ok(Reply::ConfirmLeader(reply)))) if reply.confirmed => {
                    confirmed.insert(voter);
                }
                // Somebody does not confirm, or takes its time.
                _ => replies.extend(std::mem::take(&mut spares).into_iter().map(ask)),
            }
        }
        true
    }
}

/// The reader that has confirmed the leader with this vote. Where there are several none has: what one of them has said may be
/// from before another one's reads began.
fn witness(readers: &[Reader], leaders: Vote) -> Option<NodeId> {
    match readers {
        [Reader { node, vote: Some(vote), .. }] if *vote <= leaders => Some(*node),
        _ => None,
    }
}

/// Whom to ask first when some have confirmed already: a witness stands in for one of those that would be.
fn still_needed(
    membership: &Membership,
    confirmed: &BTreeSet<NodeId>,
    first: BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let mut needed = &first - confirmed;
    // Where all are asked, there is no telling who will answer.
    let are_all = membership.voter_ids().all(|voter| confirmed.contains(&voter) || needed.contains(&voter));
    if !are_all
        && let Some(last) = needed.pop_last()
        && !is_majority(membership, &(&needed | confirmed))
    {
        needed.insert(last);
    }
    needed
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::types::Member;
    use super::*;

    fn node(seat: usize) -> NodeId {
        NodeId::new(seat, 7)
    }

    #[test]
    fn a_reader_confirms_only_its_own_reads_and_only_a_leader_that_it_has_not_left() {
        let leaders = Vote::new_committed(5, node(0));
        let reader = |seat, vote| Reader { node: node(seat), vote, answer: oneshot::channel().0 };
        let alone = |vote| witness(&[reader(1, vote)], leaders);
        assert_eq!(alone(Some(leaders)), Some(node(1)));
        assert_eq!(alone(Some(Vote::new_committed(4, node(2)))), Some(node(1)));
        assert_eq!(alone(Some(Vote::new(6, node(2)))), None);
        assert_eq!(alone(None), None);
        assert_eq!(witness(&[reader(1, Some(leaders)), reader(2, Some(leaders))], leaders), None);
    }

    #[test]
    fn a_witness_with_a_vote_saves_one_question() {
        let nodes = |seats: &[usize]| seats.iter().map(|seat| node(*seat)).collect::<BTreeSet<_>>();
        let asked = |voters: &[usize], confirmed: &[usize], first: &[usize]| {
            let members: BTreeMap<_, _> = (0..6).map(|seat| (node(seat), Member::default())).collect();
            let membership = Membership::new(vec![nodes(voters)], members);
            let needed = still_needed(&membership, &nodes(confirmed), nodes(first));
            needed.into_iter().map(NodeId::seat).collect::<Vec<_>>()
        };
        let five = [0, 1, 2, 3, 4];
        assert_eq!(asked(&five, &[0], &[1, 2]), [1, 2]);
        assert_eq!(asked(&five, &[0, 1], &[1, 2]), [2]);
        assert_eq!(asked(&five, &[0, 4], &[1, 2]), [1]);
        assert_eq!(asked(&five, &[0, 5], &[1, 2]), [1, 2], "a learner");
        assert_eq!(asked(&five, &[0, 4], &[1, 2, 3, 4]), [1, 2, 3], "in doubt all are asked");
        assert_eq!(asked(&five, &[0, 5], &[1, 2, 3, 4]), [1, 2, 3, 4]);
    }
}
