//! Quorum sizes, and the changes that any owner makes: it replaces lost disks and promotes learners.
//! [`crate::voters`] explains why this is safe.

use std::sync::Arc;

use super::Member;
use crate::ids::{DiskId, Epoch, MemberId, MemberSet, Slot};
use crate::rules::{ResizeRule, Rule};
use crate::voters::{ListChange, MemberList, MemberState};

impl Member {
    /// The voter list in force at the end of the log.
    pub(super) fn voters(&self) -> &Arc<MemberList> {
        &self.log.tip().members
    }

    /// The latest member list that this member knows to be committed. A change is assigned only after the previous
    /// one is committed, so that is at worst the list before the last.
    #[must_use]
    pub fn committed_members(&self) -> &Arc<MemberList> {
        let is_committed = self.voters().changed <= self.acks.settled;
        self.log.lists().nth(usize::from(!is_committed)).map_or(self.voters(), |(_, list)| list)
    }

    /// The ids that count in the group's size.
    pub(super) fn active_ids(&self) -> MemberSet {
        if self.is_empty() {
            self.initial_members
        } else {
            self.voters().ids_in(MemberState::Active).collect()
        }
    }

    /// The quorum size at the end of the log.
    pub(super) fn majority(&self) -> usize {
        self.active_ids().len() / 2 + 1
    }

    /// The quorum size of `list`. Without `rule`, it is that of the cluster file.
    pub(super) fn majority_of(&self, list: &MemberList, rule: ResizeRule) -> usize {
        if self.rules.enforces(rule) { list.majority() } else { self.initial_members.len() / 2 + 1 }
    }

    /// A member's current disk, if known.
    pub(super) fn disk_of(&self, member: MemberId) -> Option<DiskId> {
        if member == self.me { Some(self.disk_id) } else { self.peers.get(member).disk }
    }

    /// Whether a member's current disk is a voter in `list`.
    pub(super) fn is_voter_in(&self, list: &MemberList, member: MemberId) -> bool {
        self.disk_of(member).is_some_and(|disk| self.is_voting_disk(list, member, disk))
    }

    pub(super) fn is_voting_disk(&self, list: &MemberList, member: MemberId, disk: DiskId) -> bool {
        list.names(member, disk) || !self.config.enforces(Rule::OnlyListedDisksCount)
    }

    pub(super) fn is_voter(&self, member: MemberId) -> bool {
        self.is_voter_in(self.voters(), member)
    }

    /// Whether this member is a learner according to its own log: it stores entries but counts in no quorum.
    pub(super) fn is_learner(&self) -> bool {
        !self.is_voter(self.me)
    }

    /// Whether this member has no group yet.
    pub(super) fn is_empty(&self) -> bool {
        self.accepted.counter == 0
    }

    /// Whether this member may propose and assign: it is a voter, in an incarnation that no earlier disk
    /// used.
    pub(super) fn is_full_member(&self) -> bool {
        self.voters().names(self.me, self.disk_id)
            && self.incarnation.generation() == self.voters().seat(self.me).generation
    }

    /// Whether a peer runs on a disk that is not its voter: it lost the voting disk, or is not active.
    pub(super) fn has_unlisted_disk(&self, member: MemberId) -> bool {
        member != self.me
            && self.peers.get(member).disk.is_some_and(|disk| !self.voters().names(member, disk))
    }

    /// The next membership change, if one is needed and safe to assign now.
    pub(super) fn list_change_due(&self) -> Option<ListChange> {
        if !self.peer_ids().any(|peer| self.has_unlisted_disk(peer)) {
            return None;
        }
        let due = self.peer_ids().find_map(|peer| self.change_for(peer))?;
        let may = match self.voters().state(due.member()) {
            MemberState::Joining => self.may_resize(),
            _ => self.may_change_list(due) || !self.config.enforces(Rule::OneListChangeAtATime),
        };
        may.then_some(due)
    }

    fn change_for(&self, member: MemberId) -> Option<ListChange> {
        let peer = self.peers.get(member);
        let disk = peer.disk.filter(|_| self.has_unlisted_disk(member) && !self.is_silent(member))?;
        let add = ListChange::Add { member, disk };
        match (self.voters().state(member), self.voters().seat(member).disk) {
            (MemberState::Absent, _) => None,
            // This raises the quorum size, so stale news could cost the group its quorum.
            (MemberState::Joining, _) => {
                (self.is_heard_live(member) && self.is_caught_up(member)).then_some(add)
            }
            (MemberState::Active, None) => self.is_caught_up(member).then_some(add),
            (MemberState::Active, Some(lost)) => {
                self.may_remove(member).then_some(ListChange::Remove { member, disk: lost })
            }
        }
    }

    /// Whether a member is in the accepted epoch, and near the end of the log.
    pub(super) fn is_caught_up(&self, member: MemberId) -> bool {
        let peer = self.peers.get(member);
        member == self.me || (peer.epoch == self.accepted && !self.lags(peer.acknowledged, self.log.last()))
    }

    /// A removal takes effect when stored, so the remaining voters must be a live quorum. On stale news it
    /// could remove a disk that has returned and is now needed.
    fn may_remove(&self, member: MemberId) -> bool {
        let remains =
            |other: &MemberId| *other != member && self.is_voter(*other) && self.is_heard_live(*other);
        self.voters().filled() > self.majority()
            && self.is_heard_live(member)
            && self.member_ids().filter(remains).count() >= self.majority()
    }

    /// Whether too few voters still have their disks for a quorum. A member that is behind can't tell.
    #[must_use]
    pub fn has_lost_quorum(&self) -> bool {
        let is_behind = self.highest_known() > self.log.last()
            || self.peer_ids().any(|peer| self.peers.get(peer).epoch > self.accepted);
        let may_vote = |member: &MemberId| {
            let is_wiped =
                self.disk_of(*member).is_some() && !self.is_voter(*member) && !self.is_silent(*member);
            self.voters().seat(*member).disk.is_some() && !is_wiped
        };
        !self.is_empty() && !is_behind && self.active_ids().iter().filter(may_vote).count() < self.majority()
    }

    /// Checks the two preconditions explained in [`crate::voters`].
    fn may_change_list(&self, change: ListChange) -> bool {
        let since = self.voters().changed.max(self.acks.epoch_floor);
        let since = match change {
            ListChange::Add { .. } => since.max(Slot(1)),
            ListChange::Remove { .. } => since,
        };
        self.quorum_acknowledged(self.voters()) >= since
    }

    /// The same preconditions, for a change of the group's size.
    pub(super) fn may_resize(&self) -> bool {
        let acknowledged = self.quorum_acknowledged(self.voters());
        // An acknowledgement of slot 0 does not show that the epoch is durable.
        let is_established =
            self.accepted == Epoch::BOOTSTRAP || acknowledged >= self.acks.epoch_floor.max(Slot(1));
        let previous = self.voters().changed;
        let is_previous_committed = previous <= self.acks.settled || previous <= acknowledged;
        (is_established || !self.rules.enforces(ResizeRule::ResizeInEstablishedEpoch))
            && (is_previous_committed || !self.rules.enforces(ResizeRule::OneResizeAtATime))
    }

    /// Handles an appended membership change, which invalidates read rounds counted under the old list.
    pub(super) fn on_membership_change(&mut self, change: ListChange) {
        if let (None, ListChange::Add { member, disk }) = (change.resize(), change) {
            self.on_voter_added(member, disk);
        }
        self.restart_reads();
        self.change.schedule_check(self.now.monotonic);
    }

    /// Discards peer state that describes the new voter's previous disk.
    pub(super) fn on_voter_added(&mut self, member: MemberId, disk: DiskId) {
        if member != self.me && self.peers.get(member).disk.is_some_and(|known| known != disk) {
            self.peers.expect_disk(member, disk, self.now.monotonic);
            self.pending.forget(member, &self.log.tip().sequenced);
        }
    }
}
