//! Turns local proposals into requests, and keeps them for retransmission until they are delivered.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::Member;
use crate::entry::{Request, request_bytes};
use crate::ids::{Incarnation, MemberId, RequestId};
use crate::message::Body;
use crate::port::{Output, ProposalId, Refused};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Proposals {
    /// The last `local_seq` issued.
    sent: u64,
    /// Consecutive requests, oldest first.
    undelivered: VecDeque<Arc<Request>>,
    /// Requests to multicast at the end of the step, unless a sequence carries them first.
    unsent: Vec<Arc<Request>>,
}

impl Proposals {
    pub(super) fn sent(&self) -> u64 {
        self.sent
    }

    pub(super) fn take_unsent(&mut self) -> Vec<Arc<Request>> {
        std::mem::take(&mut self.unsent)
    }

    /// Drops the requests up to and including `local_seq`.
    pub(super) fn delivered(&mut self, local_seq: u64) {
        while self.undelivered.front().is_some_and(|request| request.id.local_seq <= local_seq) {
            self.undelivered.pop_front();
        }
    }

    fn range(&self, from: u64, upto: u64, max_bytes: usize) -> Vec<Arc<Request>> {
        let Some(first) = self.undelivered.front().map(|request| request.id.local_seq) else {
            return Vec::new();
        };
        let skipped = usize::try_from(from.saturating_sub(first)).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let mut fits = |request: &Arc<Request>| {
            let fits = bytes < max_bytes;
            bytes += request_bytes(request);
            fits && request.id.local_seq <= upto
        };
        self.undelivered.iter().skip(skipped).take_while(|request| fits(request)).cloned().collect()
    }
}

impl Member {
    pub(super) fn propose(&mut self, proposal: ProposalId, commands: Vec<Bytes>) {
        let id =
            RequestId { sender: self.me, incarnation: self.incarnation, local_seq: self.proposals.sent + 1 };
        let request = Arc::new(Request { id, commands });
        if let Some(why) = self.refuses(&request) {
            self.out.push(Output::ProposalRefused { proposal, why });
            return;
        }
        // The group knows the id only if this member has used it before, and was rolled back since.
        if self.pending.offer(Arc::clone(&request), &self.log.tip().sequenced)
            != crate::pending::Offered::Taken
        {
            self.out.push(Output::ProposalRefused { proposal, why: Refused::Unavailable });
            return;
        }
        self.proposals.sent += 1;
        self.proposals.undelivered.push_back(Arc::clone(&request));
        self.proposals.unsent.push(request);
        self.out.push(Output::Proposed { proposal, request: id });
    }

    fn refuses(&self, request: &Request) -> Option<Refused> {
        let bounds = &self.config.bounds;
        let bytes = request_bytes(request);
        if request.commands.is_empty() || bytes > bounds.max_request_bytes {
            return Some(Refused::NotARequest);
        }
        if !self.hears_majority() || !self.is_full_member() {
            return Some(Refused::Unavailable);
        }
        let is_full = self.pending.span(self.me) >= bounds.max_unsequenced_requests
            || self.pending.bytes(self.me) + bytes > bounds.max_unsequenced_bytes
            || self.has_too_much_uncommitted()
            || self.log.bytes() > bounds.log_bytes_max();
        is_full.then_some(Refused::Overloaded)
    }

    /// Restarts request numbering after a higher incarnation has become durable.
    pub(super) fn begin_incarnation(&mut self) {
        self.proposals = Proposals::default();
        self.pending.announce(self.me, self.incarnation, 0, &self.log.tip().sequenced);
        self.restart_reads();
        self.out.push(Output::Incarnation(self.incarnation));
        self.change.schedule_check(self.now.monotonic);
    }

    /// Multicasts the requests that were not piggybacked on a sequence.
    pub(super) fn send_unsent(&mut self) {
        let unsent = self.proposals.take_unsent();
        if !unsent.is_empty() {
            self.send_all(Body::Requests(unsent));
        }
    }

    /// Answers a NACK for requests.
    pub(super) fn resend_requests(&mut self, to: MemberId, incarnation: Incarnation, from: u64, upto: u64) {
        if incarnation != self.incarnation {
            self.counters.stale += 1;
            return;
        }
        let requests = self.proposals.range(from, upto, self.config.bounds.max_resend_bytes);
        let bytes = requests.iter().map(|request| request_bytes(request)).sum();
        if !requests.is_empty() && self.may_resend(to, bytes) {
            self.counters.resent += requests.len() as u64;
            self.send(to, Body::Requests(requests));
        }
    }

    /// Charges `bytes` to the peer's retransmission budget. Returns false if it is exhausted.
    pub(super) fn may_resend(&mut self, to: MemberId, bytes: usize) -> bool {
        let may = self.peers.get_mut(to).resend_budget.take(bytes);
        if !may {
            self.counters.over_bound += 1;
        }
        may
    }
}
