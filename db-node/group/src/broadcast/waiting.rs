//! Clients that wait for the answers to commands under way, by proposal and then by request.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use agora_broadcast::{Delivery, Incarnation, MemberId, ProposalId, RequestId};
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::Failure;

/// What is under way has come to a standstill when the first of it is so old, and twice as old as the last that has ended became:
/// clients have asked others by then.
const STANDSTILL: Duration = Duration::from_secs(2);

/// The ways back to the clients of one request, in the order of its commands.
pub(super) type Answers = Vec<oneshot::Sender<Result<Bytes, Failure>>>;

/// A request that was sent.
struct Sent {
    at: Instant,
    answers: Answers,
}

/// Who waits for what. Bounded by the number of requests that the protocol lets a member have under way.
pub(super) struct Waiting {
    me: MemberId,
    incarnation: Incarnation,
    proposals: HashMap<ProposalId, Answers>,
    /// By local sequence number: they are delivered in this order.
    requests: BTreeMap<u64, Sent>,
    /// How long the last one that was delivered took.
    took: Duration,
}

impl Waiting {
    pub(super) fn new(me: MemberId, incarnation: Incarnation) -> Self {
        let (proposals, requests) = (HashMap::new(), BTreeMap::new());
        Waiting { me, incarnation, proposals, requests, took: Duration::ZERO }
    }

    /// As whom this member sends requests.
    pub(super) fn sender(&self) -> (MemberId, Incarnation) {
        (self.me, self.incarnation)
    }

    /// Requests go out in another incarnation from now on. What went out before may never be delivered here.
    pub(super) fn begin(&mut self, incarnation: Incarnation) {
        self.incarnation = incarnation;
        let unknown = Failure::OutcomeUnknown("this node is no longer a voter in its group".into());
        let requests = std::mem::take(&mut self.requests);
        requests.into_values().for_each(|sent| answer_all(sent.answers, &unknown));
    }

    /// Requests under way.
    pub(super) fn requests(&self) -> usize {
        self.proposals.len() + self.requests.len()
    }

    /// Whether nothing that is under way comes about here, though it may elsewhere: this member's disk stands still, or it lacks
    /// much of the log.
    pub(super) fn stands_still(&self) -> bool {
        let longest = STANDSTILL.max(self.took * 2);
        self.requests.first_key_value().is_some_and(|(_, first)| first.at.elapsed() >= longest)
    }

    pub(super) fn propose(&mut self, proposal: ProposalId, answers: Answers) {
        self.proposals.insert(proposal, answers);
    }

    pub(super) fn proposed(&mut self, proposal: ProposalId, request: RequestId) {
        if let Some(answers) = self.proposals.remove(&proposal) {
            self.requests.insert(request.local_seq, Sent { at: Instant::now(), answers });
        }
    }

    pub(super) fn refused(&mut self, proposal: ProposalId, failure: &Failure) {
        let answers = self.proposals.remove(&proposal).unwrap_or_default();
        answer_all(answers, failure);
    }

    /// A snapshot covers all own requests up to this one: they are never delivered here, and their answers are not known.
    pub(super) fn covered(&mut self, local_seq: u64) {
        let later = self.requests.split_off(&local_seq.saturating_add(1));
        let unknown = Failure::OutcomeUnknown("this node caught up from a snapshot".into());
        let covered = std::mem::replace(&mut self.requests, later);
        covered.into_values().for_each(|sent| answer_all(sent.answers, &unknown));
    }

    /// Those who wait for commands of this delivery, by the index of their request in it.
    pub(super) fn delivered(&mut self, delivery: &Delivery) -> Vec<(usize, Answers)> {
        let mut answers = Vec::new();
        for (index, request) in delivery.requests.iter().enumerate() {
            if request.id.sender != self.me || request.id.incarnation != self.incarnation {
                continue;
            }
            // Requests are delivered in order: one that was passed over came with a snapshot.
            self.covered(request.id.local_seq.saturating_sub(1));
            if let Some(mine) = self.requests.remove(&request.id.local_seq) {
                self.took = mine.at.elapsed();
                answers.push((index, mine.answers));
            }
        }
        answers
    }

    /// The node stops: what is under way may yet happen.
    pub(super) fn abandon(&mut self) {
        let unknown = Failure::OutcomeUnknown("this node is stopping".into());
        let proposals = std::mem::take(&mut self.proposals).into_values();
        let requests = std::mem::take(&mut self.requests).into_values().map(|sent| sent.answers);
        proposals.chain(requests).for_each(|answers| answer_all(answers, &unknown));
    }
}

pub(super) fn answer_all(answers: Answers, failure: &Failure) {
    for answer in answers {
        // Nobody waits any more when the client gave up.
        let _ = answer.send(Err(failure.clone()));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agora_broadcast::{Request, Slot};

    use super::*;

    fn id(sender: u16, incarnation: u64, local_seq: u64) -> RequestId {
        RequestId { sender: MemberId(sender), incarnation: Incarnation(incarnation), local_seq }
    }

    fn delivery(ids: &[RequestId]) -> Delivery {
        let requests =
            ids.iter().map(|id| Arc::new(Request { id: *id, commands: vec![Bytes::new()] })).collect();
        Delivery {
            slot: Slot(1),
            epoch: agora_broadcast::Epoch::FOUNDING,
            time_ms: 0,
            requests,
            change: None,
        }
    }

    fn propose(waiting: &mut Waiting, number: u64) -> oneshot::Receiver<Result<Bytes, Failure>> {
        let (answer, answered) = oneshot::channel();
        waiting.propose(ProposalId(number), vec![answer]);
        waiting.proposed(ProposalId(number), id(1, 5, number));
        answered
    }

    #[test]
    fn only_requests_of_this_member_and_incarnation_are_awaited() {
        let mut waiting = Waiting::new(MemberId(1), Incarnation(5));
        let _answered = propose(&mut waiting, 1);
        let found = waiting.delivered(&delivery(&[id(0, 5, 1), id(1, 4, 1), id(1, 5, 1)]));
        assert_eq!(found.iter().map(|(index, _)| *index).collect::<Vec<_>>(), [2]);
        assert_eq!(waiting.requests(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_standstill_is_what_takes_much_longer_than_usual() {
        let mut waiting = Waiting::new(MemberId(1), Incarnation(5));
        assert!(!waiting.stands_still(), "nothing is under way");
        for (number, took, until) in [(1, 0, 2), (2, 3, 2), (3, 1, 6), (4, 1, 2)] {
            let _answered = propose(&mut waiting, number);
            let second = Duration::from_secs(1);
            for passed in 0..took {
                assert_eq!(waiting.stands_still(), passed >= until, "request {number} after {passed} s");
                tokio::time::advance(second).await;
            }
            waiting.delivered(&delivery(&[id(1, 5, number)]));
            assert!(!waiting.stands_still());
        }
    }

    #[test]
    fn a_request_that_was_passed_over_is_answered_as_unknown() {
        let mut waiting = Waiting::new(MemberId(1), Incarnation(5));
        let (mut first, mut second) = (propose(&mut waiting, 1), propose(&mut waiting, 2));
        assert_eq!(waiting.delivered(&delivery(&[id(1, 5, 2)])).len(), 1);
        assert!(matches!(first.try_recv(), Ok(Err(Failure::OutcomeUnknown(_)))));
        assert!(second.try_recv().is_err());
    }
}
