//! Bootstrap: forms exactly one group from empty members.
//!
//! Member 0, the initiator, creates the group after every member has confirmed in two consecutive rounds,
//! from the same disk, that it is empty. All were then empty at one instant, so an initiator that lost its
//! disk cannot create a second group while any member remembers the first. One round is not enough: a member
//! could answer and then join a group, while another loses its disk and then answers.
//!
//! Before answering, a member durably *binds* itself to the initiator's disk. Until another disk of member 0
//! asks, it joins only that disk's group. A group created by an earlier, lost disk therefore cannot revive
//! beside the new one.
//!
//! A binding ends once its initiator can no longer create a group, that is, when either:
//! - member 0 is in a group itself; or
//! - a group's other members form a quorum together with member 0's lost disk. All members could then be
//!   empty only if a majority lost their disks at once, which the fault model excludes. Requiring a quorum
//!   without member 0 would deadlock after one more failure, as the group may need the bound member.
//!
//! The initiator's disk id becomes the group id, which a member puts in its messages once its membership is
//! durable. The others join through `StartEpoch`, like any lagging member. A disk in the initial voter list
//! votes immediately: it has forgotten nothing, or it would have a new id. Any other disk is a learner.

use std::time::Duration;

use super::Member;
use super::disk::OnDurable;
use crate::durable::{Durable, Write};
use crate::entry::Base;
use crate::ids::{DiskId, Epoch, Incarnation, MemberId, RosterEntry, Slot};
use crate::log::Log;
use crate::message::{Body, Envelope};
use crate::rules::Rule;
use crate::voters::MemberList;

const INITIATOR: MemberId = MemberId(0);

#[derive(Clone, Debug, Hash)]
pub(super) struct Bootstrap {
    /// The `Empty` replies of this round, by member id.
    answers: Vec<Option<(DiskId, Incarnation)>>,
    round: u64,
    /// The disks that replied in the previous round; empty in the first.
    answered_before: Vec<DiskId>,
    ask_due: Duration,
    /// The initiator that this member is bound to. The write may still be in flight.
    bound: Option<DiskId>,
    durable_binding: Option<DiskId>,
    /// The incarnation and round of that initiator's last `AskEmpty`.
    asked_in: (Incarnation, u64),
    /// Whether this member has durably joined a group.
    pub(super) is_in_group: bool,
}

impl Bootstrap {
    pub(super) fn new(durable: &Durable, members: u16, now: Duration) -> Self {
        let (answers, bound) = (vec![None; usize::from(members)], durable.bound);
        Bootstrap {
            answers,
            round: 1,
            answered_before: Vec::new(),
            ask_due: now,
            bound,
            durable_binding: bound,
            asked_in: (Incarnation(0), 0),
            is_in_group: durable.accepted.counter > 0,
        }
    }
}

impl Member {
    /// State without a log also implies a group: this member crashed while installing a snapshot.
    fn knows_no_group(&self) -> bool {
        self.is_empty() && self.acks.delivered == Slot(0)
    }

    fn may_bootstrap(&self) -> bool {
        self.knows_no_group() && self.me == INITIATOR && !self.is_in_transition()
    }

    pub(super) fn bootstrap_due(&self) -> Option<Duration> {
        self.may_bootstrap().then_some(self.bootstrap.ask_due)
    }

    pub(super) fn run_bootstrap_timer(&mut self) {
        if !self.may_bootstrap() || self.now.monotonic < self.bootstrap.ask_due {
            return;
        }
        self.bootstrap.ask_due = self.now.monotonic + self.config.timing.change_retry;
        for peer in self.peer_ids() {
            if self.bootstrap.answers[usize::from(peer.0)].is_none() {
                self.send(peer, Body::AskEmpty { round: self.bootstrap.round });
            }
        }
        self.bootstrap_if_all_empty();
    }

    pub(super) fn on_ask_empty(&mut self, from: MemberId, envelope: &Envelope, round: u64) {
        let initiator = envelope.disk;
        if from != INITIATOR {
            self.counters.malformed += 1;
        } else if !self.knows_no_group() || self.is_in_transition() {
            // No reply is needed: heartbeats reveal the group.
            self.counters.stale += 1;
        } else {
            self.bootstrap.asked_in = (envelope.incarnation, round);
            if self.bootstrap.bound != Some(initiator) {
                self.bootstrap.bound = Some(initiator);
                self.persist(vec![Write::Bind(initiator)], OnDurable::Bound(initiator));
            } else if self.bootstrap.durable_binding == Some(initiator) {
                self.send_empty(initiator);
            }
        }
    }

    fn send_empty(&mut self, initiator: DiskId) {
        let (asker, round) = self.bootstrap.asked_in;
        self.send(INITIATOR, Body::Empty { founder: initiator, asker, round });
    }

    pub(super) fn binding_is_durable(&mut self, initiator: DiskId) {
        self.bootstrap.durable_binding = Some(initiator);
        if self.knows_no_group() && !self.is_in_transition() && self.bootstrap.bound == Some(initiator) {
            self.send_empty(initiator);
        }
    }

    /// Counts an `Empty` reply if it matches this initiator's disk, incarnation and round.
    pub(super) fn on_empty(
        &mut self,
        from: MemberId,
        envelope: &Envelope,
        asked: (DiskId, Incarnation, u64),
    ) {
        if self.may_bootstrap() && asked == (self.disk_id, self.incarnation, self.bootstrap.round) {
            self.bootstrap.answers[usize::from(from.0)] = Some((envelope.disk, envelope.incarnation));
            self.bootstrap_if_all_empty();
        } else {
            self.counters.stale += 1;
        }
    }

    fn bootstrap_if_all_empty(&mut self) {
        let mine = (self.disk_id, self.incarnation);
        self.bootstrap.answers[usize::from(self.me.0)] = Some(mine);
        let disks: Vec<DiskId> = self.bootstrap.answers.iter().flatten().map(|(disk, _)| *disk).collect();
        let by_all = self.config.enforces(Rule::FoundedByAll);
        if by_all && disks.len() < usize::from(self.config.members) {
            return;
        }
        if by_all && disks != self.bootstrap.answered_before {
            self.bootstrap.answered_before = disks;
            self.bootstrap.round += 1;
            self.bootstrap.answers.fill(None);
            self.bootstrap.ask_due = self.now.monotonic;
            return;
        }
        self.create_group();
    }

    fn create_group(&mut self) {
        let disks = self.bootstrap.answers.iter().map(|answer| answer.map_or(DiskId(0), |answer| answer.0));
        let list = MemberList::founded(self.disk_id, &disks.collect::<Vec<_>>());
        let answers = self.member_ids().zip(&self.bootstrap.answers);
        let entry = |(member, answer): (MemberId, &Option<(DiskId, Incarnation)>)| {
            answer.map(|(_, incarnation)| RosterEntry { member, incarnation })
        };
        let roster: Vec<RosterEntry> = answers.filter_map(entry).collect();
        let base = Base::founded(list);
        self.log = Log::new(self.config.members, self.config.rules(), base.clone());
        (self.promised, self.accepted, self.roster) = (Epoch::FOUNDING, Epoch::FOUNDING, roster.clone());
        let accept = Write::Accept { epoch: Epoch::FOUNDING, roster };
        let then = OnDurable::Accepted { epoch: Epoch::FOUNDING, slot: Slot(0) };
        self.persist(vec![Write::Purge(base), accept], then);
        self.enter_first_epoch();
    }

    /// Whether this empty member's binding lets it join the group of `list`.
    pub(super) fn may_join(&self, list: &MemberList) -> bool {
        let Some(initiator) = self.bootstrap.bound.filter(|_| self.config.enforces(Rule::FoundersAreBound))
        else {
            return true;
        };
        let is_in = |peer: &MemberId| self.peers.get(*peer).group == list.group;
        // If a later disk of member 0 is in the group, the disk that this member is bound to creates no
        // other.
        let initiator_is_in = self.disk_of(INITIATOR) != Some(list.group) && is_in(&INITIATOR);
        let others_in = self.peer_ids().filter(|peer| *peer != INITIATOR && is_in(peer)).count();
        initiator == list.group || initiator_is_in || others_in + 1 >= self.config.majority()
    }

    /// Once this voter's addition is committed, raises its incarnation above those of all its earlier disks.
    pub(super) fn raise_incarnation(&mut self) {
        let list = self.voters();
        let generation = list.seat(self.me).generation;
        let is_settled = list.names(self.me, self.disk_id) && list.changed <= self.acks.settled;
        if is_settled && self.incarnation.generation() < generation && !self.is_raising {
            self.is_raising = true;
            let incarnation = Incarnation::of_generation(generation);
            self.flush_entries();
            self.persist(vec![Write::Incarnation(incarnation)], OnDurable::Raised(incarnation));
        }
    }

    pub(super) fn incarnation_is_durable(&mut self, incarnation: Incarnation) {
        self.is_raising = false;
        self.incarnation = incarnation;
        self.begin_incarnation();
    }
}
