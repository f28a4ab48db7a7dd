//! Bootstrap: forms exactly one group from empty members.
//!
//! The member with the lowest id in the cluster file is the initiator, and is called member 0 here.
//! It creates the group after every member in the file has confirmed in two consecutive rounds,
//! from the same disk, that it is empty. All were then empty at one instant, so an initiator that lost its
//! disk cannot create a second group while any member remembers the first. One round is not enough: a member
//! could answer and then join a group, while another loses its disk and then answers.
//!
//! Before answering, a member durably *binds* itself to the initiator's disk. Until another disk of member 0
//! asks, it joins only that disk's group. A group created by an earlier, lost disk therefore gets no quorum
//! beside the new one, as long as that disk does not return.
//!
//! A binding ends once its initiator can no longer create a group, that is, when either:
//! - member 0 is in a group itself; or
//! - a group's other members form a quorum together with member 0's lost disk. All members could then be
//!   empty only if a majority lost their disks at once, which the fault model excludes. Requiring a quorum
//!   without member 0 would deadlock after one more failure, as the group may need the bound member.
//!
//! A member that lost its disk has lost its binding too. It does not join a first epoch on the word of the
//! initiator's disk alone, or a late `StartEpoch` could strand it in a group that died with that disk.
//!
//! A stale file may list only empty members although the group lives on in others. A member therefore neither
//! confirms nor initiates while it hears a member of any group, and never again once it has heard one that its
//! file does not list. A binding does not keep it out of a group with other members than its file's, since that
//! group is no rival bootstrap: it has committed a resize.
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
use crate::rules::{ResizeRule, Rule};
use crate::voters::MemberList;

#[derive(Clone, Debug, Hash)]
pub(super) struct Bootstrap {
    /// The `Empty` replies of this round, by member id.
    answers: Vec<Option<(DiskId, Incarnation)>>,
    round: u64,
    /// The disks that replied in the previous round; empty in the first.
    answered_before: Vec<DiskId>,
    ask_due: Duration,
    /// This member takes no part in a bootstrap before this time.
    deferred_until: Duration,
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
            deferred_until: Duration::ZERO,
            bound,
            durable_binding: bound,
            asked_in: (Incarnation(0), 0),
            is_in_group: durable.accepted.counter > 0,
        }
    }
}

impl Member {
    /// Keeps this member out of any bootstrap until a monotonic time. A driver calls it at startup, so that the
    /// members of an existing group can connect first, and when it learns of a group by other means.
    pub fn defer_bootstrap(&mut self, until: Duration) {
        self.bootstrap.deferred_until = self.bootstrap.deferred_until.max(until);
    }

    /// A member of a group that the cluster file does not list proves the file stale.
    pub(super) fn notice_group(&mut self, from: MemberId, group: DiskId) {
        let is_stale = self.is_empty() && group != DiskId(0) && !self.initial_members.contains(from);
        if is_stale && self.rules.enforces(ResizeRule::NoBootstrapBesideAGroup) {
            self.defer_bootstrap(Duration::MAX);
        }
    }

    fn is_bootstrap_deferred(&self) -> bool {
        self.now.monotonic < self.bootstrap.deferred_until
    }

    fn hears_group(&self) -> bool {
        let is_in_group = |peer| self.peers.get(peer).group != DiskId(0) && !self.is_silent(peer);
        self.peer_ids().any(is_in_group) && self.rules.enforces(ResizeRule::NoBootstrapBesideAGroup)
    }

    fn initiator(&self) -> MemberId {
        self.initial_members.iter().next().unwrap_or(self.me)
    }

    /// State without a log also implies a group: this member crashed while installing a snapshot.
    fn knows_no_group(&self) -> bool {
        self.is_empty() && self.acks.delivered == Slot(0)
    }

    fn may_bootstrap(&self) -> bool {
        self.knows_no_group()
            && self.me == self.initiator()
            && !self.is_in_transition()
            && !self.is_bootstrap_deferred()
    }

    pub(super) fn bootstrap_due(&self) -> Option<Duration> {
        self.may_bootstrap().then_some(self.bootstrap.ask_due)
    }

    pub(super) fn run_bootstrap_timer(&mut self) {
        if !self.may_bootstrap() || self.now.monotonic < self.bootstrap.ask_due {
            return;
        }
        self.bootstrap.ask_due = self.now.monotonic + self.config.timing.change_retry;
        for peer in self.initial_members.without(self.me).iter() {
            if self.bootstrap.answers[usize::from(peer.0)].is_none() {
                self.send(peer, Body::AskEmpty { round: self.bootstrap.round });
            }
        }
        self.bootstrap_if_all_empty();
    }

    pub(super) fn on_ask_empty(&mut self, from: MemberId, envelope: &Envelope, round: u64) {
        let initiator = envelope.disk;
        if from != self.initiator() {
            self.counters.malformed += 1;
        } else if !self.knows_no_group() || self.is_in_transition() || self.is_bootstrap_deferred() {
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
        if !self.is_bootstrap_deferred() && !self.hears_group() {
            let (asker, round) = self.bootstrap.asked_in;
            self.send(self.initiator(), Body::Empty { founder: initiator, asker, round });
        }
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
        let was_asked = self.initial_members.contains(from)
            && asked == (self.disk_id, self.incarnation, self.bootstrap.round);
        if self.may_bootstrap() && was_asked {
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
        if by_all && disks.len() < self.initial_members.len() {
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
        let answer = |member: MemberId| self.bootstrap.answers[usize::from(member.0)];
        let voter = |member| (member, answer(member).map_or(DiskId(0), |(disk, _)| disk));
        let list = MemberList::of_voters(self.disk_id, self.initial_members.iter().map(voter));
        let entry = |member| answer(member).map(|(_, incarnation)| RosterEntry { member, incarnation });
        let roster: Vec<RosterEntry> = self.initial_members.iter().filter_map(entry).collect();
        let base = Base::founded(list);
        self.log = Log::new(self.config.members, self.rules, base.clone());
        (self.promised, self.accepted, self.roster) = (Epoch::BOOTSTRAP, Epoch::BOOTSTRAP, roster.clone());
        let accept = Write::Accept { epoch: Epoch::BOOTSTRAP, roster };
        let then = OnDurable::Accepted { epoch: Epoch::BOOTSTRAP, slot: Slot(0) };
        self.persist(vec![Write::Purge(base), accept], then);
        self.enter_first_epoch();
    }

    /// Whether this empty member may join the group of `list`, which is in `epoch`.
    pub(super) fn may_join(&self, list: &MemberList, epoch: Epoch) -> bool {
        let first = self.initiator();
        let needs_no_evidence = match self.bootstrap.bound {
            Some(initiator) => initiator == list.group,
            // A later epoch took a quorum. Member 0 can't wait, since bound members may wait for it.
            None => epoch > Epoch::BOOTSTRAP || self.me == first,
        };
        if needs_no_evidence || !self.config.enforces(Rule::FoundersAreBound) {
            return true;
        }
        let is_in = |peer: &MemberId| self.peers.get(*peer).group == list.group;
        // If a later disk of member 0 is in the group, the disk that this member is bound to creates no
        // other.
        let initiator_is_in = self.disk_of(first) != Some(list.group) && is_in(&first);
        let others_in = self.peer_ids().filter(|peer| *peer != first && is_in(peer)).count();
        // Other members than the file's show that this is no rival bootstrap, but a group that was resized.
        let is_resized = list.ids() != self.initial_members || self.bootstrap.deferred_until == Duration::MAX;
        // Bound members count learners too, so a learner that waited for a quorum could deadlock with them.
        let is_confirmed = self.bootstrap.bound.is_none() && others_in > 0;
        initiator_is_in || others_in + 1 >= list.majority() || is_confirmed || is_resized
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
