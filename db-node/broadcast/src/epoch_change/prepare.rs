//! Prepare and Promise: a coordinator gathers promises of a majority, and decides from them what the epoch starts from and who
//! takes turns.

use std::sync::Arc;
use std::time::Duration;

use crate::acks::bit;
use crate::disk::Then;
use crate::history::History;
use crate::ids::{DiskId, Epoch, Incarnation, MemberId, RosterEntry};
use crate::member::Member;
use crate::members::MemberList;
use crate::message::{Body, Health, Reason};
use crate::port::Write;
use crate::rules::Rule;
use crate::status::LeftOut;

use super::transition::{Role, Start};

/// An epoch that this member coordinates, until enough have promised it.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Preparation {
    epoch: Epoch,
    reason: Reason,
    promises: Vec<Option<Promised>>,
    /// Since when there has been a majority.
    majority_since: Option<Duration>,
    retry: Duration,
    ends: Duration,
    grace: Duration,
    /// The longest grace of those whose promise is missing.
    wait: Duration,
}

/// What a member promised with.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Promised {
    pub(crate) disk: DiskId,
    pub(crate) incarnation: Incarnation,
    pub(crate) accepted: Epoch,
    pub(crate) history: History,
    /// The list of members at the end of its log.
    pub(crate) members: Arc<MemberList>,
    pub(crate) health: Health,
}

impl Preparation {
    pub(super) fn due(&self) -> Duration {
        let decide = self.majority_since.map(|since| since + self.wait);
        decide.into_iter().fold(self.retry.min(self.ends), Duration::min)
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
            ends: now + timeout,
            grace,
            wait: grace,
        });
        self.prepared = Some((epoch, reason));
        self.counters.epochs_prepared += 1;
    }

    /// Promises an epoch: from here on nothing of a lower one is stored. What was given to the disk before is durable
    /// before the promise is, so the log that goes with the promise is.
    pub(super) fn raise_promise(&mut self, epoch: Epoch) {
        debug_assert!(epoch > self.promised);
        self.write_unwritten();
        self.promised = epoch;
        self.change.seen(epoch);
        self.change.moved = self.now.monotonic;
        self.change.question = None;
        self.change.preparation = None;
        self.set_transition_aside();
        // Who knows of no group gives no promises: nobody counts on this one. On its disk it would only keep the member out of the
        // group if that epoch is lost with the one member that had accepted it.
        if !self.is_empty() {
            self.persist(vec![Write::Promise(epoch)], Then::Promised(epoch));
        }
        if !self.config.keeps(Rule::DurableBeforePromised) {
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
            self.give_promise();
        }
    }

    fn own_promise(&self) -> Promised {
        Promised {
            disk: self.disk_id,
            incarnation: self.incarnation,
            accepted: self.accepted,
            history: self.log.history().clone(),
            members: Arc::clone(self.list()),
            health: self.health(),
        }
    }

    fn give_promise(&mut self) {
        if self.is_empty() {
            return;
        }
        let Promised { accepted, history, members, health, .. } = self.own_promise();
        let epoch = self.promised;
        self.send(epoch.coordinator, Body::Promise { epoch, accepted, history, members, health });
    }

    pub(crate) fn take_prepare(&mut self, from: MemberId, epoch: Epoch) {
        if epoch.coordinator != from {
            self.counters.malformed += 1;
        } else if self.is_empty() {
            // It may be bound to another group's founder. A learner does promise: whether that counts is not its to judge, since
            // the list may name it in slots that it does not have yet.
            self.counters.stale += 1;
        } else if epoch > self.promised {
            self.raise_promise(epoch);
        } else if epoch < self.promised {
            // The envelope tells the coordinator what it has to exceed.
            self.counters.stale += 1;
            self.send(from, Body::Ack);
        } else if self.is_changing_epoch() && self.change.durable_promise == epoch {
            self.give_promise();
        }
    }

    pub(crate) fn take_promise(&mut self, from: MemberId, epoch: Epoch, promised: Promised) {
        if promised.accepted >= epoch {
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
        if now >= preparation.ends {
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

    /// With a majority, and once all that seem alive have answered or had time to.
    fn decide_if_ready(&mut self) {
        let now = self.now.monotonic;
        let Some(preparation) = &self.change.preparation else { return };
        let answered = preparation.answered();
        let majority = self.config.majority() - usize::from(!self.config.keeps(Rule::PromisesOfMajority));
        if self.promises_that_count(preparation) < majority || !self.has_roster(preparation) {
            return;
        }
        let is_expected = |member: &MemberId| {
            self.peers.get(*member).group == self.list().group
                && self.counts(*member)
                && !self.is_silent(*member)
                && preparation.reason.blamed() != Some(*member)
        };
        let missing = self.peer_ids().filter(is_expected).filter(|member| answered & bit(*member) == 0);
        let wait = missing.map(|member| self.grace_for(member, preparation)).max().unwrap_or_default();
        if now >= preparation.ends.min(preparation.majority_since.unwrap_or(now) + wait) {
            if let Some(preparation) = self.change.preparation.take() {
                self.decide(&preparation);
            }
        } else if let Some(preparation) = &mut self.change.preparation {
            preparation.majority_since.get_or_insert(now);
            preparation.wait = wait;
        }
    }

    /// Dropping a healthy sequencer for one slow fsync would cost it a backoff, and the group a second epoch change. So it gets
    /// longer, but less than half the change's timeout, after which peers would back another coordinator.
    fn grace_for(&self, member: MemberId, preparation: &Preparation) -> Duration {
        let entry = RosterEntry { member, incarnation: self.known_incarnation(member) };
        if self.roster.contains(&entry) && self.health_of(member) == Health::Healthy {
            preparation.grace.max(self.config.timing.change_timeout / 5 * 2)
        } else {
            preparation.grace
        }
    }

    /// Of those with the highest accepted epoch, the one with the longest log.
    fn best<'a>(&self, preparation: &'a Preparation) -> Option<&'a Promised> {
        let rank = |promised: &Promised| {
            let accepted = Some(promised.accepted).filter(|_| self.config.keeps(Rule::HighestEpochFirst));
            (accepted, promised.history.last())
        };
        preparation.given().map(|(_, promised)| promised).max_by_key(|promised| rank(promised))
    }

    /// How many promises count under the list of members that the epoch would start with.
    fn promises_that_count(&self, preparation: &Preparation) -> usize {
        let Some(best) = self.best(preparation) else { return 0 };
        let counts = |(member, promised): &(MemberId, &Promised)| {
            self.does_count(&best.members, *member, promised.disk)
        };
        preparation.given().filter(counts).count()
    }

    /// The epoch starts from the best log; turns for those that are healthy and up to date.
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

    /// Nobody can take turns where all who promised are new in seats that may not be committed: it takes one more member.
    fn has_roster(&self, preparation: &Preparation) -> bool {
        self.best(preparation).is_some_and(|best| !self.choose_roster(preparation, best).is_empty())
    }

    /// The fit members; if there are none, all voters that promised.
    fn choose_roster(&self, preparation: &Preparation, best: &Promised) -> Vec<RosterEntry> {
        let those = |wanted: fn(Option<LeftOut>) -> bool| -> Vec<RosterEntry> {
            preparation
                .given()
                .filter(|(member, _)| wanted(self.why_unfit(*member, preparation, best)))
                .map(|(member, promised)| RosterEntry { member, incarnation: promised.incarnation })
                .collect()
        };
        let fit = those(|why| why.is_none());
        if fit.is_empty() { those(|why| why != Some(LeftOut::Learner)) } else { fit }
    }

    fn why_unfit(&self, member: MemberId, preparation: &Preparation, best: &Promised) -> Option<LeftOut> {
        let is_blamed = preparation.reason.blamed() == Some(member);
        let Some(promised) = &preparation.promises[usize::from(member.0)] else {
            return Some(if is_blamed {
                LeftOut::Blamed
            } else if self.is_silent(member) {
                LeftOut::Silent
            } else if self.speaks_from_another_disk(member) {
                LeftOut::Learner
            } else {
                LeftOut::Late
            });
        };
        // Until its membership is committed, it goes by an incarnation that another disk may have had.
        let is_voter = best.members.names(member, promised.disk)
            && best.members.seat(member).generation == promised.incarnation.generation();
        // A majority has agreed to take it in.
        let is_asked_in = member == self.me && preparation.reason == Reason::WantsIn;
        let was_in = self.roster.iter().any(|entry| entry.member == member);
        let is_kept_out =
            !was_in && !is_asked_in && self.peers.get(member).exclusion.holds(self.now.monotonic);
        // `choose_roster` relies on `Learner` coming first.
        let causes = [
            (!is_voter, LeftOut::Learner),
            (promised.health != Health::Healthy, LeftOut::Unhealthy(promised.health)),
            (is_blamed, LeftOut::Blamed),
            (promised.incarnation != self.known_incarnation(member), LeftOut::Restarted),
            (self.lags(promised.history.last(), best.history.last()), LeftOut::Lagging),
            (is_kept_out, LeftOut::BackingOff),
        ];
        causes.into_iter().find_map(|(applies, why)| applies.then_some(why))
    }
}
