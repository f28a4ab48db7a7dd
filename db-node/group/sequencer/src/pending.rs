//! Tracks the clients of in-flight commands, first by proposal id and then by request id.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use agora_broadcast::{Delivery, Incarnation, MemberId, ProposalId, RequestId};
use agora_group_replica::handle::Failure;
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The member is stalled once its oldest request exceeds both this age and twice the last latency. Clients
/// have failed over by then.
const STALL_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// The responders of one request, in command order.
pub(crate) type Responders = Vec<oneshot::Sender<Result<Bytes, Failure>>>;

struct Sent {
    at: Instant,
    commands: Vec<Bytes>,
    responders: Responders,
}

/// Bounded by the protocol's limit on requests in flight.
pub(crate) struct Pending {
    me: MemberId,
    incarnation: Incarnation,
    proposals: HashMap<ProposalId, (Vec<Bytes>, Responders)>,
    /// By local sequence number: they are delivered in this order.
    requests: BTreeMap<u64, Sent>,
    /// Of the last delivered request.
    latency: Duration,
    cut_off_since: Option<Instant>,
    /// The local sequence number of the last request of this incarnation.
    last_sent: Option<u64>,
    is_rolled_back: bool,
}

impl Pending {
    pub(crate) fn new(me: MemberId, incarnation: Incarnation) -> Self {
        let (proposals, requests) = (HashMap::new(), BTreeMap::new());
        Pending {
            me,
            incarnation,
            proposals,
            requests,
            latency: Duration::ZERO,
            cut_off_since: None,
            last_sent: None,
            is_rolled_back: false,
        }
    }

    pub(crate) fn sender(&self) -> (MemberId, Incarnation) {
        (self.me, self.incarnation)
    }

    /// Switches to a new incarnation. Earlier requests may never be delivered here.
    pub(crate) fn begin(&mut self, incarnation: Incarnation) {
        self.incarnation = incarnation;
        self.last_sent = None;
        let unknown = Failure::OutcomeUnknown("this node is no longer a voter in its group".into());
        let requests = std::mem::take(&mut self.requests);
        requests.into_values().for_each(|sent| fail_all(sent.responders, &unknown));
    }

    /// Whether the group has committed a request under this member's name that it does not remember. Then its machine was
    /// rolled back with its memory, and its next requests would be taken for duplicates.
    pub(crate) fn is_rolled_back(&self) -> bool {
        self.is_rolled_back
    }

    /// The number of requests in flight.
    pub(crate) fn requests(&self) -> usize {
        self.proposals.len() + self.requests.len()
    }

    /// Whether local delivery has stalled, as on a frozen disk or far behind the log. The requests may still
    /// commit elsewhere.
    pub(crate) fn is_stalled(&self) -> bool {
        let longest = STALL_TIMEOUT_MIN.max(self.latency * 2);
        self.requests.first_key_value().is_some_and(|(_, first)| first.at.elapsed() >= longest)
    }

    /// Frees the callers of a member that hears no quorum, so that they can retry at another one. Their requests stay
    /// in flight. A member that was only paused hears its peers again within `grace`, and keeps its callers.
    pub(crate) fn release_if_cut_off(&mut self, is_cut_off: bool, grace: Duration) {
        self.cut_off_since = is_cut_off.then(|| self.cut_off_since.unwrap_or_else(Instant::now));
        if self.cut_off_since.is_some_and(|since| since.elapsed() >= grace) {
            let unknown =
                Failure::OutcomeUnknown("this node lost contact with a majority of its group".into());
            for sent in self.requests.values_mut() {
                fail_all(std::mem::take(&mut sent.responders), &unknown);
            }
        }
    }

    pub(crate) fn propose(&mut self, proposal: ProposalId, commands: Vec<Bytes>, responders: Responders) {
        self.proposals.insert(proposal, (commands, responders));
    }

    pub(crate) fn proposed(&mut self, proposal: ProposalId, request: RequestId) {
        self.last_sent = Some(request.local_seq);
        if let Some((commands, responders)) = self.proposals.remove(&proposal) {
            self.requests.insert(request.local_seq, Sent { at: Instant::now(), commands, responders });
        }
    }

    pub(crate) fn refused(&mut self, proposal: ProposalId, failure: &Failure) {
        let (_, responders) = self.proposals.remove(&proposal).unwrap_or_default();
        fail_all(responders, failure);
    }

    /// Fails the requests up to `local_seq` with an unknown outcome. A snapshot covers them, so they will not
    /// be delivered here.
    pub(crate) fn covered(&mut self, local_seq: u64) {
        self.is_rolled_back |= self.last_sent.is_some_and(|last| last < local_seq);
        let later = self.requests.split_off(&local_seq.saturating_add(1));
        let unknown = Failure::OutcomeUnknown("this node caught up from a snapshot".into());
        let covered = std::mem::replace(&mut self.requests, later);
        covered.into_values().for_each(|sent| fail_all(sent.responders, &unknown));
    }

    /// Removes and returns the responders of a delivery, by request index.
    pub(crate) fn delivered(&mut self, delivery: &Delivery) -> Vec<(usize, Responders)> {
        let mut responders = Vec::new();
        for (index, request) in delivery.requests.iter().enumerate() {
            if request.id.sender != self.me || request.id.incarnation != self.incarnation {
                continue;
            }
            // Requests are delivered in order, so a snapshot must have covered any skipped one.
            self.covered(request.id.local_seq.saturating_sub(1));
            match self.requests.remove(&request.id.local_seq) {
                Some(mine) if mine.commands == request.commands => {
                    self.latency = mine.at.elapsed();
                    responders.push((index, mine.responders));
                }
                Some(mine) => {
                    self.is_rolled_back = true;
                    fail_all(mine.responders, &Failure::OutcomeUnknown("this node was rolled back".into()));
                }
                None => self.covered(request.id.local_seq),
            }
        }
        responders
    }

    /// Fails all requests. They may still commit.
    pub(crate) fn abandon(&mut self, why: &str) {
        let unknown = Failure::OutcomeUnknown(why.into());
        let proposals = std::mem::take(&mut self.proposals).into_values().map(|(_, responders)| responders);
        let requests = std::mem::take(&mut self.requests).into_values().map(|sent| sent.responders);
        proposals.chain(requests).for_each(|responders| fail_all(responders, &unknown));
    }
}

pub(crate) fn fail_all(responders: Responders, failure: &Failure) {
    for answer in responders {
        // The client may have given up.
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
            epoch: agora_broadcast::Epoch::BOOTSTRAP,
            time_ms: 0,
            requests,
            change: None,
        }
    }

    fn propose(pending: &mut Pending, number: u64) -> oneshot::Receiver<Result<Bytes, Failure>> {
        let (answer, answered) = oneshot::channel();
        pending.propose(ProposalId(number), vec![Bytes::new()], vec![answer]);
        pending.proposed(ProposalId(number), id(1, 5, number));
        answered
    }

    #[test]
    fn only_requests_of_this_member_and_incarnation_are_awaited() {
        let mut pending = Pending::new(MemberId(1), Incarnation(5));
        let _answered = propose(&mut pending, 1);
        let found = pending.delivered(&delivery(&[id(0, 5, 1), id(1, 4, 1), id(1, 5, 1)]));
        assert_eq!(found.iter().map(|(index, _)| *index).collect::<Vec<_>>(), [2]);
        assert_eq!(pending.requests(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_stall_timeout_follows_the_last_latency() {
        let mut pending = Pending::new(MemberId(1), Incarnation(5));
        assert!(!pending.is_stalled(), "nothing is in flight");
        for (number, latency, until) in [(1, 0, 2), (2, 3, 2), (3, 1, 6), (4, 1, 2)] {
            let _answered = propose(&mut pending, number);
            let second = Duration::from_secs(1);
            for passed in 0..latency {
                assert_eq!(pending.is_stalled(), passed >= until, "request {number} after {passed} s");
                tokio::time::advance(second).await;
            }
            pending.delivered(&delivery(&[id(1, 5, number)]));
            assert!(!pending.is_stalled());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_member_that_stays_cut_off_releases_its_callers() {
        let grace = Duration::from_millis(50);
        let mut pending = Pending::new(MemberId(1), Incarnation(5));
        let mut answered = propose(&mut pending, 1);
        for is_cut_off in [true, false, true] {
            pending.release_if_cut_off(is_cut_off, grace);
            assert_eq!(answered.try_recv(), Err(oneshot::error::TryRecvError::Empty));
            tokio::time::advance(grace).await;
        }
        pending.release_if_cut_off(true, grace);
        assert!(matches!(answered.try_recv(), Ok(Err(Failure::OutcomeUnknown(_)))));
        assert_eq!(pending.requests(), 1, "it may still commit, so it counts against the window");
        pending.delivered(&delivery(&[id(1, 5, 1)]));
        assert_eq!(pending.requests(), 0);
    }

    #[test]
    fn a_request_of_this_incarnation_that_it_did_not_send_shows_a_rollback() {
        let mut other = delivery(&[]);
        other.requests.push(Arc::new(Request { id: id(1, 5, 1), commands: vec!["other".into()] }));
        for (delivered, is_rolled_back) in
            [(delivery(&[id(1, 5, 1)]), false), (delivery(&[id(1, 5, 2)]), true), (other, true)]
        {
            let mut pending = Pending::new(MemberId(1), Incarnation(5));
            // A new disk reads the requests of its predecessor, which had the same incarnation.
            pending.delivered(&delivered);
            assert!(!pending.is_rolled_back());
            let _answered = propose(&mut pending, 1);
            assert_eq!(pending.delivered(&delivered).is_empty(), is_rolled_back);
            assert_eq!(pending.is_rolled_back(), is_rolled_back);
        }
    }

    #[test]
    fn a_skipped_request_has_an_unknown_outcome() {
        let mut pending = Pending::new(MemberId(1), Incarnation(5));
        let (mut first, mut second) = (propose(&mut pending, 1), propose(&mut pending, 2));
        assert_eq!(pending.delivered(&delivery(&[id(1, 5, 2)])).len(), 1);
        assert!(matches!(first.try_recv(), Ok(Err(Failure::OutcomeUnknown(_)))));
        assert!(second.try_recv().is_err());
    }
}
