//! Per-sender reorder buffers for unsequenced requests.
//!
//! Invariant: a pool starts at the `local_seq` that the log must sequence next for the pool's incarnation,
//! which is 1 for an incarnation new to the log. Its contiguous prefix is therefore ready to be sequenced.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::entry::{Entry, Request, request_bytes};
use crate::ids::{Incarnation, MemberId, RequestId};
use crate::rules::{Rule, RuleSet};
use crate::sequenced::Sequenced;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Pending {
    pools: Vec<Pool>,
    ready: usize,
    window: u64,
    rules: RuleSet,
}

/// The requests of one sender.
#[derive(Clone, Debug, Hash)]
struct Pool {
    incarnation: Incarnation,
    first: u64,
    /// Index `i` holds request `first + i`, if received.
    requests: VecDeque<Option<Arc<Request>>>,
    /// The length of the contiguous prefix.
    ready: usize,
    bytes: usize,
    /// The last local_seq that the sender has announced.
    announced: u64,
}

/// The outcome of [`Pending::offer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Offered {
    Taken,
    Known,
    TooFarAhead,
    Superseded,
}

impl Pending {
    /// `window` is the capacity of each pool, in requests.
    pub(crate) fn new(members: u16, rules: RuleSet, sequenced: &Sequenced, window: u64) -> Self {
        let pool = |member| {
            let incarnation = sequenced.incarnation(member).unwrap_or(Incarnation(0));
            Pool::new(incarnation, sequenced.next(member, incarnation).unwrap_or(1))
        };
        let pools = (0..members).map(|member| pool(MemberId(member))).collect();
        Pending { pools, ready: 0, window, rules }
    }

    /// The number of requests ready to be sequenced.
    pub(crate) fn ready(&self) -> usize {
        self.ready
    }

    pub(crate) fn ready_of(&self, sender: MemberId) -> usize {
        self.pools[usize::from(sender.0)].ready
    }

    /// The length of the sender's pool, including gaps.
    pub(crate) fn span(&self, sender: MemberId) -> usize {
        self.pools[usize::from(sender.0)].requests.len()
    }

    pub(crate) fn bytes(&self, sender: MemberId) -> usize {
        self.pools[usize::from(sender.0)].bytes
    }

    /// Records that this incarnation of the sender has issued requests up to `sent`.
    pub(crate) fn announce(
        &mut self,
        sender: MemberId,
        incarnation: Incarnation,
        sent: u64,
        sequenced: &Sequenced,
    ) {
        self.enter(sender, incarnation, sequenced);
        let pool = &mut self.pools[usize::from(sender.0)];
        if pool.incarnation == incarnation {
            pool.announced = pool.announced.max(sent);
        }
    }

    /// Switches to a later incarnation, dropping the unsequenced requests of the earlier one.
    fn enter(&mut self, sender: MemberId, incarnation: Incarnation, sequenced: &Sequenced) {
        let pool = &mut self.pools[usize::from(sender.0)];
        if incarnation > pool.incarnation {
            self.ready -= pool.ready;
            *pool = Pool::new(incarnation, sequenced.next(sender, incarnation).unwrap_or(1));
        }
    }

    pub(crate) fn offer(&mut self, request: Arc<Request>, sequenced: &Sequenced) -> Offered {
        let id = request.id;
        self.enter(id.sender, id.incarnation, sequenced);
        let window = self.window;
        let pool = &mut self.pools[usize::from(id.sender.0)];
        if id.incarnation < pool.incarnation {
            if self.rules.enforces(Rule::SupersededNeverSequenced) {
                return Offered::Superseded;
            }
            self.ready -= pool.ready;
            *pool = Pool::new(id.incarnation, sequenced.next(id.sender, id.incarnation).unwrap_or(1));
        }
        let ready_before = pool.ready;
        let offered = pool.offer(request, window);
        self.ready += pool.ready - ready_before;
        offered
    }

    pub(crate) fn get(&self, id: RequestId) -> Option<&Arc<Request>> {
        let pool = &self.pools[usize::from(id.sender.0)];
        if id.incarnation != pool.incarnation {
            return None;
        }
        let index = usize::try_from(id.local_seq.checked_sub(pool.first)?).ok()?;
        pool.requests.get(index)?.as_ref()
    }

    /// A sender's ready requests, in order.
    pub(crate) fn ready_requests(&self, sender: MemberId) -> impl Iterator<Item = &Arc<Request>> {
        let pool = &self.pools[usize::from(sender.0)];
        let in_order = if self.rules.enforces(Rule::InTheSendersOrder) { pool.ready } else { usize::MAX };
        pool.requests.iter().take(in_order).flatten()
    }

    /// Removes a request that was appended to the log.
    pub(crate) fn sequenced(&mut self, id: RequestId) {
        let pool = &mut self.pools[usize::from(id.sender.0)];
        if id.incarnation < pool.incarnation {
            return;
        }
        self.ready -= pool.ready;
        if id.incarnation > pool.incarnation {
            *pool = Pool::new(id.incarnation, id.local_seq + 1);
        }
        while pool.first <= id.local_seq {
            pool.drop_front();
        }
        self.ready += pool.ready;
    }

    /// Resets a sender's pool after its disk changed.
    pub(crate) fn forget(&mut self, sender: MemberId, sequenced: &Sequenced) {
        let incarnation = sequenced.incarnation(sender).unwrap_or(Incarnation(0));
        let pool = &mut self.pools[usize::from(sender.0)];
        self.ready -= pool.ready;
        *pool = Pool::new(incarnation, sequenced.next(sender, incarnation).unwrap_or(1));
    }

    /// Requeues the requests of truncated entries, unless their incarnation is superseded.
    pub(crate) fn requeue(&mut self, dropped: &[Entry], sequenced: &Sequenced) {
        for body in dropped.iter().rev().flat_map(|entry| entry.bodies.iter().rev()) {
            let pool = &mut self.pools[usize::from(body.id.sender.0)];
            if pool.incarnation == body.id.incarnation && body.id.local_seq + 1 == pool.first {
                pool.put_front(Arc::clone(body));
                self.ready += 1;
            }
        }
        self.check(sequenced);
    }

    /// Asserts the module's invariant in debug builds.
    pub(crate) fn check(&self, sequenced: &Sequenced) {
        if cfg!(debug_assertions) {
            for (member, pool) in (0..).map(MemberId).zip(&self.pools) {
                let next = sequenced.next(member, pool.incarnation);
                debug_assert_eq!(next, Some(pool.first), "{member} in incarnation {}", pool.incarnation.0);
            }
            debug_assert_eq!(self.ready, self.pools.iter().map(|pool| pool.ready).sum::<usize>());
        }
    }

    /// Drops the requests that a snapshot covers.
    pub(crate) fn skip_to(&mut self, sequenced: &Sequenced) {
        for (member, pool) in (0..).map(MemberId).zip(&mut self.pools) {
            self.ready -= pool.ready;
            match sequenced.next(member, pool.incarnation) {
                None => {
                    let incarnation = sequenced.incarnation(member).unwrap_or(pool.incarnation);
                    *pool = Pool::new(incarnation, sequenced.next(member, incarnation).unwrap_or(1));
                }
                Some(next) => {
                    while pool.first < next {
                        pool.drop_front();
                    }
                }
            }
            self.ready += pool.ready;
        }
    }

    /// The first range of announced but missing requests: incarnation, first and last `local_seq`.
    pub(crate) fn gap(&self, sender: MemberId) -> Option<(Incarnation, u64, u64)> {
        let pool = &self.pools[usize::from(sender.0)];
        let from = pool.first + pool.ready as u64;
        if from > pool.announced {
            return None;
        }
        let missing = pool.requests.iter().skip(pool.ready).take_while(|request| request.is_none()).count();
        let end = from + missing as u64;
        let upto = if pool.ready + missing < pool.requests.len() { end - 1 } else { pool.announced };
        let limit = pool.first + self.window - 1;
        (from <= limit).then(|| (pool.incarnation, from, upto.min(limit)))
    }
}

impl Pool {
    fn new(incarnation: Incarnation, first: u64) -> Self {
        Pool { incarnation, first, requests: VecDeque::new(), ready: 0, bytes: 0, announced: 0 }
    }

    fn offer(&mut self, request: Arc<Request>, window: u64) -> Offered {
        let Some(ahead) = request.id.local_seq.checked_sub(self.first) else { return Offered::Known };
        if ahead >= window {
            return Offered::TooFarAhead;
        }
        let index = usize::try_from(ahead).unwrap_or(usize::MAX);
        if index >= self.requests.len() {
            self.requests.resize(index + 1, None);
        }
        if self.requests[index].is_some() {
            return Offered::Known;
        }
        self.announced = self.announced.max(request.id.local_seq);
        self.bytes += request_bytes(&request);
        self.requests[index] = Some(request);
        while self.requests.get(self.ready).is_some_and(Option::is_some) {
            self.ready += 1;
        }
        Offered::Taken
    }

    fn drop_front(&mut self) {
        self.first += 1;
        if let Some(Some(request)) = self.requests.pop_front() {
            self.bytes -= request_bytes(&request);
        }
        if self.ready > 0 {
            self.ready -= 1;
        } else {
            while self.requests.get(self.ready).is_some_and(Option::is_some) {
                self.ready += 1;
            }
        }
    }

    fn put_front(&mut self, request: Arc<Request>) {
        self.first -= 1;
        self.bytes += request_bytes(&request);
        self.requests.push_front(Some(request));
        self.ready += 1;
    }
}
