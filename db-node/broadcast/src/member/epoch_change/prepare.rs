//! Prepare and Promise: the coordinator collects a quorum, then chooses the initial log and the roster.

use std::sync::Arc;
use std::time::Duration;

use crate::durable::Write;
use crate::history::History;
use crate::ids::{DiskId, Epoch, Incarnation, MemberId, RosterEntry, bit};
use crate::member::Member;
use crate::member::disk::OnDurable;
use crate::message::{Body, Health, Reason};
use crate::rules::{ResizeRule, Rule};
use crate::status::LeftOut;
use crate::voters::MemberList;

use super::transition::{Role, Start};

/// A coordinator's state while it collects promises.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Preparation {
    epoch: Epoch,
    reason: Reason,
    promises: Vec<Option<Promised>>,
    /// When the promises reached a quorum.
    majority_since: Option<Duration>,
    retry: Duration,
    deadline: Duration,
    grace: Duration,
    /// The longest grace period among the members that have not promised.
    wait: Duration,
}

/// The state that a member reported with its promise.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Promised {
    pub(crate) disk: DiskId,
    pub(crate) incarnation: Incarnation,
    pub(crate) accepted: Epoch,
    pub(crate) history: History,
    /// The voter list at the end of its log.
    pub(crate) members: Arc<MemberList>,
    pub(crate) health: Health,
}

impl Preparation {
    pub(super) fn due(&self) -> Duration {
        let decide = self.majority_since.map(|since| since + self.wait);
        decide.into_iter().fold(self.retry.min(self.deadline), Duration::min)
    }

    fn answered(&self) -> u64 {
        self.given().fold(0, |mask, (member, _)| mask | bit(member))
    }

    fn given(&self) -> impl Iterator<Item = (MemberId, &Promised)> + Clone {
        (0..)
            .map(MemberId)
            .zip(&self.promises)
            .filter_map(|(member, promise)| Some((member, promise.as_ref()?)))
    }
}

impl Member {
    pub(super) fn begin_preparation(&mut self, reason: Reason) {
        let now = self.now.monotonic;
        let highest = self.change.highest_counter.max(self.promised.counter);
        let Some(counter) = highest.checked_add(1) else { return };
        let epoch = Epoch { counter, coordinator: self.me };
        self.raise_promise(epoch);
        let (timing, timeout) = (&self.config.timing, self.change_timeout());
        let grace = self.at_least_syncs(timing.promise_grace, 2);
        self.change.preparation = Some(Preparation {
            epoch,
            reason,
            promises: vec![None; usize::from(self.config.members)],
            majority_since: None,
            retry: now + timing.change_retry,
            deadline: now + timeout,
            grace,
            wait: grace,
        });
        self.prepared = Some((epoch, reason));
        self.counters.epochs_prepared += 1;
    }

    /// Promises `epoch`, after which nothing of a lower epoch is stored. Writes complete in order, so the log
    /// reported with the promise is durable too.
    pub(super) fn raise_promise(&mut self, epoch: Epoch) {
        debug_assert!(epoch > self.promised);
        self.flush_entries();
        self.promised = epoch;
        self.change.seen(epoch);
        self.change.last_progress = self.now.monotonic;
        self.change.pre_vote = None;
        self.change.preparation = None;
        self.stash_transition();
        // An empty member never sends its promise, so nothing relies on it. Persisting it would lock the
        // member out if the epoch were lost with the only member that accepted it.
        if !self.is_empty() {
            self.persist(vec![Write::Promise(epoch)], OnDurable::Promised(epoch));
        }
        if !self.config.enforces(Rule::DurableBeforePromised) {
            self.promise_is_durable(epoch);
        }
    }

    pub(crate) fn promise_is_durable(&mut self, epoch: Epoch) {
        self.change.durable_promise = epoch;
        if epoch != self.promised || !self.is_changing_epoch() {
            return;
        }
        if epoch.coordinator == self.me {
            self.send_all(Body::Prepare { epoch });
            self.record_promise(self.me, epoch, self.own_promise());
        } else {
            self.send_promise();
        }
    }

    fn own_promise(&self) -> Promised {
        Promised {
            disk: self.disk_id,
            incarnation: self.incarnation,
            accepted: self.accepted,
            history: self.log.history().clone(),
            members: Arc::clone(self.voters()),
            health: self.health(),
        }
    }

    fn send_promise(&mut self) {
        if self.is_empty() {
            return;
        }
        let Promised { accepted, history, members, health, .. } = self.own_promise();
        let epoch = self.promised;
        self.send(epoch.coordinator, Body::Promise { epoch, accepted, history, members, health });
    }

    pub(crate) fn on_prepare(&mut self, from: MemberId, epoch: Epoch) {
        if epoch.coordinator != from {
            self.counters.malformed += 1;
        } else if self.is_empty() {
            // An empty member may be bound to another group's initiator. A learner does promise, because a
            // slot that it has not seen may have made it a voter.
            self.counters.stale += 1;
        } else if epoch > self.promised {
            self.raise_promise(epoch);
        } else if epoch < self.promised {
            // The envelope tells the coordinator which epoch to exceed.
            self.counters.stale += 1;
            self.send(from, Body::Ack);
        } else if self.is_changing_epoch() && self.change.durable_promise == epoch {
            self.send_promise();
        }
    }

    pub(crate) fn on_promise(&mut self, from: MemberId, epoch: Epoch, promised: Promised) {
        if promised.accepted >= epoch || !promised.members.is_valid(self.config.members) {
            self.counters.malformed += 1;
            return;
        }
        self.record_promise(from, epoch, promised);
    }

    fn record_promise(&mut self, from: MemberId, epoch: Epoch, promised: Promised) {
        if let Some(preparation) =
            self.change.preparation.as_mut().filter(|preparation| preparation.epoch == epoch)
        {
            preparation.promises[usize::from(from.0)] = Some(promised);
            self.decide_if_ready();
        } else {
            self.counters.stale += 1;
        }
    }

    pub(super) fn run_preparation_timer(&mut self) {
        let now = self.now.monotonic;
        let Some(preparation) = &mut self.change.preparation else { return };
        let (epoch, answered) = (preparation.epoch, preparation.answered());
        if now >= preparation.deadline {
            self.decide_if_ready();
            if self.change.preparation.take().is_some() {
                self.back_off();
            }
            return;
        }
        if now >= preparation.retry {
            preparation.retry = now + self.config.timing.change_retry;
            if answered & bit(self.me) != 0 {
                for peer in self.peer_ids().filter(|peer| answered & bit(*peer) == 0) {
                    self.send(peer, Body::Prepare { epoch });
                }
            }
        }
        self.decide_if_ready();
    }

    /// Decides once a quorum has promised and every other live voter has answered or timed out.
    fn decide_if_ready(&mut self) {
        let now = self.now.monotonic;
        let Some(preparation) = &self.change.preparation else { return };
        let answered = preparation.answered();
        if !self.has_quorum(preparation) || !self.has_roster(preparation) {
            return;
        }
        let is_expected = |member: &MemberId| {
            self.peers.get(*member).group == self.voters().group
                && self.is_voter(*member)
                && !self.is_silent(*member)
                && preparation.reason.blamed() != Some(*member)
        };
        let missing = self.peer_ids().filter(is_expected).filter(|member| answered & bit(*member) == 0);
        let wait = missing.map(|member| self.grace_for(member, preparation)).max().unwrap_or_default();
        if now >= preparation.deadline.min(preparation.majority_since.unwrap_or(now) + wait) {
            if let Some(preparation) = self.change.preparation.take() {
                self.decide(&preparation);
            }
        } else if let Some(preparation) = &mut self.change.preparation {
            preparation.majority_since.get_or_insert(now);
            preparation.wait = wait;
        }
    }

    /// Dropping a healthy sequencer for one slow fsync would cost it a backoff, and the group a second epoch
    /// change. So it gets longer, but less than half the change's timeout, after which peers would back
    /// another coordinator.
    fn grace_for(&self, member: MemberId, preparation: &Preparation) -> Duration {
        let entry = RosterEntry { member, incarnation: self.known_incarnation(member) };
        if self.roster.contains(&entry) && self.health_of(member) == Health::Healthy {
            preparation.grace.max(self.config.timing.change_timeout / 5 * 2)
        } else {
            preparation.grace
        }
    }

    /// The promise with the longest log of the highest accepted epoch.
    fn best<'a>(&self, preparation: &'a Preparation) -> Option<&'a Promised> {
        let rank = |promised: &Promised| {
            let accepted = Some(promised.accepted).filter(|_| self.config.enforces(Rule::HighestEpochFirst));
            (accepted, promised.history.last())
        };
        preparation.given().map(|(_, promised)| promised).max_by_key(|promised| rank(promised))
    }

    /// Counts promises under the voter list of the best log.
    fn has_quorum(&self, preparation: &Preparation) -> bool {
        let Some(best) = self.best(preparation) else { return false };
        let list =
            if self.rules.enforces(ResizeRule::PromisesByBestList) { &best.members } else { self.voters() };
        let is_voter =
            |(member, promised): &(MemberId, &Promised)| self.is_voting_disk(list, *member, promised.disk);
        let majority = list.majority() - usize::from(!self.config.enforces(Rule::PromisesOfMajority));
        preparation.given().filter(is_voter).count() >= majority
    }

    /// Chooses the initial log and the roster, and starts the coordinator's transition.
    fn decide(&mut self, preparation: &Preparation) {
        let Some(best) = self.best(preparation) else { return };
        let has_all = |promised: &Promised| {
            promised.accepted == best.accepted && promised.history.last() == best.history.last()
        };
        let sources =
            preparation.given().filter(|(member, promised)| *member != self.me && has_all(promised));
        let start = Start {
            epoch: preparation.epoch,
            roster: self.choose_roster(preparation, best),
            target: best.history.clone(),
            history: best.accepted,
            sources: sources.map(|(member, _)| member).collect(),
            first: Arc::clone(&self.log.base().members),
            why: Some(preparation.reason),
            role: Role::Coordinator,
        };
        let unfit = |member| Some((member, self.why_unfit(member, preparation, best)?));
        self.left_out = Some((preparation.epoch, self.member_ids().filter_map(unfit).collect()));
        self.begin_transition(start);
    }

    /// False if all promises are from new voters whose addition may be uncommitted. Another promise is
    /// needed.
    fn has_roster(&self, preparation: &Preparation) -> bool {
        self.best(preparation).is_some_and(|best| !self.choose_roster(preparation, best).is_empty())
    }

    /// The fit members; if there are none, all voters that promised.
    fn choose_roster(&self, preparation: &Preparation, best: &Promised) -> Vec<RosterEntry> {
        let select = |accepts: fn(Option<LeftOut>) -> bool| -> Vec<RosterEntry> {
            preparation
                .given()
                .filter(|(member, _)| accepts(self.why_unfit(*member, preparation, best)))
                .map(|(member, promised)| RosterEntry { member, incarnation: promised.incarnation })
                .collect()
        };
        let fit = select(|why| why.is_none());
        if fit.is_empty() { select(|why| why != Some(LeftOut::Learner)) } else { fit }
    }

    fn why_unfit(&self, member: MemberId, preparation: &Preparation, best: &Promised) -> Option<LeftOut> {
        let is_blamed = preparation.reason.blamed() == Some(member);
        let Some(promised) = &preparation.promises[usize::from(member.0)] else {
            return Some(if is_blamed {
                LeftOut::Blamed
            } else if self.is_silent(member) {
                LeftOut::Silent
            } else if self.has_unlisted_disk(member) {
                LeftOut::Learner
            } else {
                LeftOut::Late
            });
        };
        // Until its addition is committed, a voter uses an incarnation that another disk may have used.
        let is_voter = best.members.names(member, promised.disk)
            && best.members.seat(member).generation == promised.incarnation.generation();
        // A quorum agreed to admit it in the pre-vote.
        let is_admitted = member == self.me && preparation.reason == Reason::WantsIn;
        let was_in = self.roster.iter().any(|entry| entry.member == member);
        let is_backing_off =
            !was_in && !is_admitted && self.peers.get(member).exclusion.is_active(self.now.monotonic);
        // `choose_roster` relies on `Learner` coming first.
        let causes = [
            (!is_voter, LeftOut::Learner),
            (promised.health != Health::Healthy, LeftOut::Unhealthy(promised.health)),
            (is_blamed, LeftOut::Blamed),
            (promised.incarnation != self.known_incarnation(member), LeftOut::Restarted),
            (self.lags(promised.history.last(), best.history.last()), LeftOut::Lagging),
            (is_backing_off, LeftOut::BackingOff),
        ];
        causes.into_iter().find_map(|(applies, why)| applies.then_some(why))
    }
}
