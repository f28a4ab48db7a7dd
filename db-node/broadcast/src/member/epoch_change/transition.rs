//! The transition from a promised epoch to an accepted one: find where the local log diverges from the
//! epoch's initial log, fetch the rest, and accept. The coordinator goes first, then the followers.

use std::sync::Arc;
use std::time::Duration;

use crate::config::Timing;
use crate::durable::Write;
use crate::entry::{Base, Entry};
use crate::history::{Fork, History};
use crate::ids::{Epoch, MemberId, RosterEntry, Slot};
use crate::log::{Log, Tip};
use crate::member::Member;
use crate::member::disk::OnDurable;
use crate::member::nacks::backoff;
use crate::message::{Body, Reason};
use crate::rules::Rule;
use crate::status::{CatchUp, Means};
use crate::voters::MemberList;

/// The parameters of the epoch to accept.
#[derive(Clone, Debug, Hash)]
pub(super) struct Start {
    pub(super) epoch: Epoch,
    pub(super) roster: Vec<RosterEntry>,
    /// The shape of the initial log.
    pub(super) target: History,
    /// The accepted epoch of the members that have this log.
    pub(super) history: Epoch,
    /// Members known to have it.
    pub(super) sources: Vec<MemberId>,
    /// The voter list at the log's base. An empty member starts from it if the log was never purged.
    pub(super) first: Arc<MemberList>,
    /// The reason for the change, if known.
    pub(super) why: Option<Reason>,
    pub(super) role: Role,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Role {
    /// Announces the epoch once it has accepted it.
    Coordinator,
    Follower,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Transition {
    start: Start,
    part: PartialLog,
    attempt: u32,
    retry: Duration,
}

/// The part of the initial log obtained so far. It outlives its transition; otherwise frequent epoch changes
/// could keep a lagging member from ever catching up.
#[derive(Clone, Debug, Hash)]
pub(super) struct PartialLog {
    /// The common prefix with the local log, or the snapshot that replaces it.
    from: Prefix,
    /// The entries fetched after `from`.
    fetched: Vec<Entry>,
    /// The end of the fetched log; `None` while waiting for a snapshot.
    tip: Option<Tip>,
}

#[derive(Clone, Debug, Hash)]
enum Prefix {
    Log(Slot),
    Snapshot(Base),
}

impl Transition {
    pub(super) fn epoch(&self) -> Epoch {
        self.start.epoch
    }

    pub(super) fn due(&self) -> Duration {
        self.retry
    }

    /// Whether to switch to `target`, another peer's log for the same epoch: the current source has purged
    /// needed entries, and `target` has an older base. A snapshot's donor retains such a log.
    fn prefers(&self, target: &History) -> bool {
        let (_, begin) = self.start.target.base();
        let ends_before = self.part.tip.as_ref().is_none_or(|tip| tip.slot < begin);
        self.start.role == Role::Follower && ends_before && target.base().1 < begin
    }

    fn is_complete(&self) -> bool {
        self.part.tip.as_ref().is_some_and(|tip| tip.slot >= self.start.target.last())
    }
}

impl Member {
    pub(crate) fn on_start_epoch(
        &mut self,
        from: MemberId,
        epoch: Epoch,
        roster: Vec<RosterEntry>,
        target: History,
        first: Arc<MemberList>,
        why: Option<Reason>,
    ) {
        let is_sorted = roster.windows(2).all(|pair| pair[0].member < pair[1].member);
        let ids_are_valid = roster.last().is_some_and(|entry| entry.member.0 < self.config.members)
            && first.is_valid(self.config.members);
        // The coordinator must exist, because it receives the promise. The initial log can neither predate
        // the group nor contain slots of a later epoch.
        let is_possible = epoch.coordinator.0 < self.config.members
            && (Epoch::BOOTSTRAP..=epoch).contains(&target.base().0)
            && target.last_epoch() <= epoch;
        if !(is_sorted && ids_are_valid && is_possible) {
            self.counters.malformed += 1;
            return;
        }
        if epoch <= self.accepted || epoch < self.promised {
            self.counters.stale += 1;
            return;
        }
        let mut start = Start {
            epoch,
            roster,
            target,
            history: epoch,
            sources: vec![from],
            first,
            why,
            role: Role::Follower,
        };
        match &mut self.change.transition {
            Some(transition) if transition.epoch() == epoch && !transition.prefers(&start.target) => {
                let sources = &mut transition.start.sources;
                if transition.start.role == Role::Follower && !sources.contains(&from) {
                    sources.push(from);
                }
                transition.start.why = transition.start.why.or(why);
            }
            transition => {
                let earlier = transition.as_ref().filter(|transition| transition.epoch() == epoch);
                start.why = earlier.and_then(|transition| transition.start.why).or(why);
                self.begin_transition(start);
            }
        }
    }

    /// A follower's progress in fetching the initial log.
    pub(crate) fn catches_up_for_epoch(&self) -> Option<CatchUp> {
        let transition = self.change.transition.as_ref().filter(|it| it.start.role == Role::Follower)?;
        let upto = transition.start.target.last();
        Some(match &transition.part.tip {
            Some(tip) => CatchUp { at: tip.slot, upto, by: Means::Log },
            None => CatchUp { at: self.acks.delivered, upto, by: Means::Snapshot },
        })
    }

    pub(super) fn begin_transition(&mut self, start: Start) {
        let fork = match History::fork(self.log.history(), &start.target) {
            Fork::After(_) if !self.config.enforces(Rule::DropWhatDiffers) => {
                Fork::After(self.log.last().min(start.target.last()))
            }
            fork => fork,
        };
        let from = match fork {
            // Never truncate a committed slot.
            Fork::After(slot) if slot >= self.acks.settled => Some(slot),
            Fork::BelowBase => None,
            Fork::After(_) | Fork::Impossible => {
                self.counters.impossible += 1;
                return;
            }
        };
        if self.is_empty() && !self.may_join(&start.first, start.epoch) {
            return;
        }
        let whole = self.initial_base(&start);
        self.stash_transition();
        if start.epoch > self.promised && from != Some(start.target.last()) {
            self.raise_promise(start.epoch);
        }
        let own = PartialLog {
            tip: match &whole {
                Some(base) => Some(Tip::new(self.config.members, self.rules, base)),
                None => from.map(|slot| self.log.tip_at(slot)),
            },
            from: match whole {
                Some(base) => Prefix::Snapshot(base),
                None => Prefix::Log(from.unwrap_or(self.log.base().slot)),
            },
            fetched: Vec::new(),
        };
        let earlier = self.change.stashed.take();
        let part = match earlier.map(|part| self.reuse_fetched(part, &start.target, &own)) {
            Some(Ok(part)) => part,
            Some(Err(unfit)) => {
                // Keep it for a source with an older base, which may continue it.
                self.change.stashed = unfit.filter(|_| own.tip.is_none());
                own
            }
            None => own,
        };
        self.change.last_progress = self.now.monotonic;
        self.change.transition = Some(Transition { start, part, attempt: 0, retry: self.now.monotonic });
        self.advance_transition();
    }

    /// Abandons the transition, keeping the fetched entries for the next one.
    pub(super) fn stash_transition(&mut self) {
        let part = self.change.transition.take().map(|transition| transition.part);
        if let Some(part) = part.filter(|part| part.tip.is_some()) {
            self.change.stashed = Some(part);
        }
    }

    /// Trims `part`, fetched by an earlier transition, to its common prefix with `target`. Fails if that
    /// gains nothing over `own`, and returns `part` in the error if another source could continue it.
    ///
    /// This is safe because `part` belongs to an epoch's history, so the prefix property holds between it and
    /// `target`. Its snapshot, if any, was committed in that epoch or earlier, and so is in every later
    /// history.
    fn reuse_fetched(
        &self,
        mut part: PartialLog,
        target: &History,
        own: &PartialLog,
    ) -> Result<PartialLog, Option<PartialLog>> {
        let end = part.tip.as_ref().ok_or(None)?.slot;
        let mut shape = match &part.from {
            Prefix::Snapshot(base) => History::empty(base.epoch, base.slot),
            Prefix::Log(slot) if *slot >= self.log.base().slot => self.log.history().prefix(*slot),
            Prefix::Log(_) => return Err(None),
        };
        for entry in &part.fetched {
            shape.push(entry.sequence.epoch, entry.sequence.slot);
        }
        let slot = match History::fork(&shape, target) {
            Fork::After(slot) if own.tip.as_ref().is_none_or(|tip| tip.slot < slot) => slot,
            Fork::BelowBase => return Err(Some(part)),
            Fork::After(_) | Fork::Impossible => return Err(None),
        };
        if slot < end {
            part.fetched.retain(|entry| entry.sequence.slot <= slot);
            let mut tip = match &part.from {
                Prefix::Snapshot(base) => Tip::new(self.config.members, self.rules, base),
                Prefix::Log(slot) => self.log.tip_at(*slot),
            };
            for entry in &part.fetched {
                tip.follow(entry).map_err(|_| None)?;
            }
            part.tip = Some(tip);
        }
        Ok(part)
    }

    /// The group's initial base, if this member is empty and the source's log was never purged.
    fn initial_base(&self, start: &Start) -> Option<Base> {
        let is_whole = start.target.base() == (Epoch::BOOTSTRAP, Slot(0));
        (self.is_empty() && is_whole).then(|| Base::founded(MemberList::clone(&start.first)))
    }

    /// Accepts the epoch if the initial log is complete, and otherwise fetches more.
    fn advance_transition(&mut self) {
        if let Some(transition) = self.change.transition.take_if(|transition| {
            transition.is_complete()
                || (transition.part.tip.is_some() && !self.config.enforces(Rule::NeverClaimWithLess))
        }) {
            self.accept(transition);
        } else if self.change.transition.is_some() {
            self.fetch_for_transition();
        }
    }

    fn fetch_for_transition(&mut self) {
        let now = self.now.monotonic;
        let timing = &self.config.timing;
        let Some(transition) = &mut self.change.transition else { return };
        transition.retry = now + backoff(transition.attempt, timing);
        let history = transition.start.history;
        let others = (0..self.config.members).map(MemberId).filter(|member| {
            *member != self.me
                && self.peers.get(*member).epoch == history
                && !transition.start.sources.contains(member)
        });
        let sources: Vec<MemberId> = transition.start.sources.iter().copied().chain(others).collect();
        let turn = usize::try_from(transition.attempt).unwrap_or(0).checked_rem(sources.len());
        let donor = self.nacks.donor_for_attempt(transition.attempt).filter(|donor| sources.contains(donor));
        let Some(source) = donor.or(turn.map(|turn| sources[turn])) else { return };
        transition.attempt += 1;
        match &transition.part.tip {
            Some(tip) => {
                let (from, upto) = (tip.slot.next(), transition.start.target.last());
                self.counters.asked += 1;
                self.send(source, Body::AskEntries { history, from, upto });
            }
            None => self.need_snapshot(source),
        }
    }

    pub(super) fn run_transition_timer(&mut self) {
        if self.change.transition.as_ref().is_some_and(|transition| self.now.monotonic >= transition.retry) {
            self.fetch_for_transition();
        }
    }

    /// Lets an empty member abandon a stalled transition. The only member that accepted the epoch may have
    /// lost its disk, so the group may have to continue from a lower one. This is safe because an empty
    /// member has sent no promise. Other members start a higher epoch instead.
    pub(super) fn abandon_transition_if_empty(&mut self) {
        let Some(transition) = self.change.transition.as_ref().filter(|_| self.is_empty()) else { return };
        let timing = &self.config.timing;
        // The progress of a snapshot transfer is not visible here.
        let limit =
            if transition.part.tip.is_some() { 2 * timing.change_timeout } else { timing.log_retention };
        if self.now.monotonic >= self.change.last_progress + limit {
            self.stash_transition();
            self.promised = self.accepted;
        }
    }

    pub(crate) fn on_transition_entries(
        &mut self,
        from: MemberId,
        history: Epoch,
        base: Slot,
        entries: Vec<Entry>,
    ) {
        let Some(transition) = self.change.transition.as_mut().filter(|it| it.start.history == history)
        else {
            self.counters.stale += 1;
            return;
        };
        let Some(tip) = &mut transition.part.tip else { return };
        if base > tip.slot {
            self.on_entries_purged(from);
            return;
        }
        let (before, mut is_contradicted) = (tip.slot, false);
        for entry in entries.into_iter().filter(|entry| entry.sequence.slot > before) {
            let matches_target =
                transition.start.target.epoch_at(entry.sequence.slot) == Some(entry.sequence.epoch);
            let mut next = tip.clone();
            if !matches_target || next.follow(&entry).is_err() {
                is_contradicted = matches_target && entry.sequence.slot == tip.slot.next();
                break;
            }
            *tip = next;
            transition.part.fetched.push(entry);
        }
        if tip.slot > before {
            self.nacks.record_progress(from);
            transition.attempt = 0;
            self.change.last_progress = self.now.monotonic;
            self.advance_transition();
        } else if is_contradicted {
            // A member that was rolled back has filled a slot twice in one epoch, so no entry can continue this log. The
            // driver decides whether a snapshot may replace it.
            self.on_entries_purged(from);
        } else if before < transition.start.target.base().1 {
            // This peer has the entries, but the target's shape does not cover them. Ask for the peer's
            // shape.
            self.send(from, Body::AskEpoch);
        }
    }

    /// Continues the transition from a snapshot, unless the donor's `epoch` is later than the one being
    /// accepted.
    pub(super) fn continue_from_snapshot(&mut self, epoch: Epoch, base: &Base) {
        let (members, rules) = (self.config.members, self.rules);
        let Some(transition) = &mut self.change.transition else { return };
        let is_ahead = transition.part.tip.as_ref().is_none_or(|tip| base.slot > tip.slot);
        let is_part = epoch <= transition.epoch() || !rules.enforces(Rule::SnapshotOfNoLaterEpoch);
        if is_part && is_ahead {
            let tip = Some(Tip::new(members, rules, base));
            transition.part = PartialLog { from: Prefix::Snapshot(base.clone()), fetched: Vec::new(), tip };
            transition.attempt = 0;
            self.change.last_progress = self.now.monotonic;
            self.advance_transition();
        }
    }

    /// Persists the initial log and the acceptance in one atomic write.
    fn accept(&mut self, transition: Transition) {
        let Transition { start, part: PartialLog { from, fetched, .. }, .. } = transition;
        debug_assert!(start.epoch > self.accepted && start.epoch >= self.promised);
        // Slots committed during the fetch lie in the common prefix, unless a member violated the protocol.
        if matches!(from, Prefix::Log(kept) if kept < self.acks.settled) {
            self.counters.impossible += 1;
            return;
        }
        self.flush_entries();
        let mut writes = self.replace_log(from);
        for entry in &fetched {
            let follows = self.log.append(entry.clone());
            debug_assert_eq!(follows, Ok(()));
            entry.sequence.requests.iter().for_each(|id| self.pending.sequenced(*id));
        }
        for change in fetched.iter().filter_map(|entry| entry.sequence.change) {
            self.on_membership_change(change);
        }
        if !fetched.is_empty() {
            writes.push(Write::Append(fetched));
        }
        self.record_exclusions(&start);
        let Start { epoch, roster, why, role, .. } = start;
        writes.push(Write::Accept { epoch, roster: roster.clone() });
        (self.promised, self.accepted, self.roster, self.why) = (epoch, epoch, roster, why);
        self.persist(writes, OnDurable::Accepted { epoch, slot: self.log.last() });
        self.enter_epoch(role);
    }

    /// Truncates the divergent suffix, or resets the log to a snapshot.
    fn replace_log(&mut self, from: Prefix) -> Vec<Write> {
        let kept = match &from {
            Prefix::Log(slot) => *slot,
            Prefix::Snapshot(_) => self.log.base().slot,
        };
        let mut writes = Vec::new();
        let dropped = self.log.truncate_after(kept);
        if !dropped.is_empty() {
            writes.push(Write::TruncateAfter(kept));
        }
        if self.config.enforces(Rule::DroppedIsPendingAgain) {
            self.pending.requeue(&dropped, &self.log.tip().sequenced);
        }
        if let Prefix::Snapshot(base) = from {
            self.log = Log::new(self.config.members, self.rules, base.clone());
            self.pending.skip_to(&self.log.tip().sequenced);
            self.acks.settled = base.slot;
            writes.push(Write::Purge(base));
        }
        writes
    }

    fn record_exclusions(&mut self, start: &Start) {
        let is_out = |old: &&RosterEntry| start.roster.iter().all(|entry| entry.member != old.member);
        for RosterEntry { member, .. } in self.roster.iter().filter(is_out).copied() {
            let timing = &self.config.timing;
            // Slowness takes longer to detect than a crash, so a futile readmission costs more.
            let is_slow = start.why == Some(Reason::Slow { member });
            let first = if is_slow { timing.excluded * Timing::SLOW_BACKOFF_FACTOR } else { timing.excluded };
            self.peers.get_mut(member).exclusion.start(self.now.monotonic, first, timing);
        }
    }

    pub(crate) fn enter_first_epoch(&mut self) {
        self.enter_epoch(Role::Coordinator);
    }

    fn enter_epoch(&mut self, role: Role) {
        let last = self.log.last();
        self.begin_acks(last);
        self.sequencing.enter_epoch(self.accepted, last);
        self.turns.reset(last);
        self.restart_reads();
        let change = &mut self.change;
        (change.trigger, change.pre_vote, change.preparation, change.grant) = (None, None, None, None);
        change.stashed = None;
        change.ask_epoch = None;
        (change.failures, change.never_began) = (0, 0);
        change.caught_up_since = None;
        change.announces = (role == Role::Coordinator).then_some(self.accepted);
        change.schedule_check(self.now.monotonic + self.config.timing.change_retry);
        self.counters.epochs_accepted += 1;
    }

    /// Announces the epoch if this member is its coordinator.
    pub(crate) fn epoch_is_durable(&mut self, epoch: Epoch) {
        if self.change.announces.take_if(|announced| *announced == epoch).is_some() {
            let body = self.start_of_epoch();
            self.send_all(body);
        }
    }

    /// Builds the `StartEpoch` for the accepted epoch. If the initial log is purged, the committed base
    /// replaces it.
    fn start_of_epoch(&self) -> Body {
        let floor = self.acks.epoch_floor.max(self.log.base().slot);
        Body::StartEpoch {
            epoch: self.accepted,
            roster: self.roster.clone(),
            history: self.log.history().prefix(floor),
            members: Arc::clone(&self.log.base().members),
            why: self.why,
        }
    }

    /// Sends `StartEpoch` to a peer that missed it.
    pub(crate) fn send_epoch(&mut self, to: MemberId) {
        if self.change.announces.is_none() {
            let body = self.start_of_epoch();
            self.send(to, body);
        }
    }
}
