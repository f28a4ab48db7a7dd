//! Enrolls and retires members on request.
//!
//! The member that is asked assigns the change itself, in its next turn, so no message carries the request. An
//! idle owner keeps its turn: the caller proposes commands until the rotation arrives.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::Member;
use crate::entry::Request;
use crate::ids::{MemberId, RosterEntry};
use crate::port::ProposalId;
use crate::rules::ResizeRule;
use crate::voters::{ListChange, MemberList, MemberState, Resize};

/// Why a resize was not accepted. It had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ResizeRefused {
    /// This member has no turns now. Another one may accept the request.
    #[error("the contacted node is not a sequencer")]
    NotSequencing,
    /// Another change is waiting for its turn, or is not committed yet.
    #[error("another membership change is in progress")]
    InProgress,
    /// The id is out of range or in the wrong state, or it is the last active one.
    #[error("the change does not apply to the member list")]
    Invalid,
    /// Too few of the remaining voters are live.
    #[error("of the {left} remaining voters, only {live} answer: no majority")]
    NoQuorum {
        /// The group's size after the retirement.
        left: usize,
        /// How many of them are live.
        live: usize,
    },
    /// Enough of the remaining voters are live, but too few are up to date.
    #[error("only {caught_up} of the {left} remaining voters are up to date")]
    Lagging {
        /// The group's size after the retirement.
        left: usize,
        /// How many of them are up to date.
        caught_up: usize,
    },
}

/// A resize that waits for this member's turn.
#[derive(Clone, Debug, Hash)]
pub(super) struct Requested {
    resize: Resize,
    note: Option<(ProposalId, Bytes)>,
    /// The list that the caller judged it by. It lapses if the list changes.
    list: Arc<MemberList>,
    expires: Duration,
}

impl Member {
    /// Requests that an absent id become a learner, which the group promotes once it has caught up. A `note` is
    /// proposed as the last request of the same slot, so it can tell all members where the new one is. In any other
    /// position it means nothing.
    ///
    /// The change is assigned in a later step, when this member has its turn. The request lapses after
    /// [`Timing::read_timeout`](crate::Timing::read_timeout), and an epoch change may drop the slot, so repeat it
    /// until [`Member::committed_members`] shows the change.
    ///
    /// # Errors
    /// See [`ResizeRefused`].
    pub fn enroll(
        &mut self,
        member: MemberId,
        note: Option<(ProposalId, Bytes)>,
    ) -> Result<(), ResizeRefused> {
        self.request_resize(Resize::Enroll(member), note)
    }

    /// Requests that a member leave the group, whether it is alive or not. Repeat it like [`Member::enroll`].
    ///
    /// # Errors
    /// See [`ResizeRefused`].
    pub fn retire(&mut self, member: MemberId) -> Result<(), ResizeRefused> {
        self.request_resize(Resize::Retire(member), None)
    }

    fn request_resize(
        &mut self,
        resize: Resize,
        note: Option<(ProposalId, Bytes)>,
    ) -> Result<(), ResizeRefused> {
        let me = RosterEntry { member: self.me, incarnation: self.incarnation };
        if !self.is_full_member() || !self.roster.contains(&me) || self.is_changing_epoch() {
            return Err(ResizeRefused::NotSequencing);
        }
        let is_uncommitted =
            self.committed_members() != self.voters() && self.rules.enforces(ResizeRule::OneResizeAtATime);
        if is_uncommitted
            || self.requested().is_some_and(|other| other.resize != resize || other.note != note)
        {
            return Err(ResizeRefused::InProgress);
        }
        // A refusal must also end an earlier request for the same change.
        self.resize = None;
        self.check_resize(resize)?;
        let expires = self.now.monotonic + self.config.timing.read_timeout;
        self.resize = Some(Requested { resize, note, list: Arc::clone(self.voters()), expires });
        Ok(())
    }

    fn requested(&self) -> Option<&Requested> {
        self.resize.as_ref().filter(|it| self.now.monotonic < it.expires && it.list == *self.voters())
    }

    fn check_resize(&self, resize: Resize) -> Result<(), ResizeRefused> {
        let next =
            self.voters().after(resize.into(), self.log.last().next(), self.config.members, self.rules);
        let next = next.ok_or(ResizeRefused::Invalid)?;
        if next.size() == self.voters().size() || !self.rules.enforces(ResizeRule::RetirementLeavesQuorum) {
            return Ok(());
        }
        // The retirement takes effect when stored, so only the remaining voters can commit it.
        let is_live = |member: &MemberId| self.is_voter(*member) && self.is_heard_live(*member);
        let live = || next.ids_in(MemberState::Active).filter(is_live);
        let (left, caught_up) = (next.size(), live().filter(|member| self.is_caught_up(*member)).count());
        let answer = |member: &MemberId| self.is_voter(*member) && !self.is_silent(*member);
        match next.ids_in(MemberState::Active).filter(answer).count() {
            _ if caught_up >= next.majority() => Ok(()),
            live if live < next.majority() => Err(ResizeRefused::NoQuorum { left, live }),
            _ => Err(ResizeRefused::Lagging { left, caught_up }),
        }
    }

    /// The requested change and the requests of its slot, if it is safe to assign now. The slot takes only this
    /// member's own requests, so that the note is certain to be its last.
    pub(super) fn take_resize(&mut self) -> Option<(ListChange, Vec<Arc<Request>>)> {
        let resize = self.requested()?.resize;
        let bounds = &self.config.bounds;
        let has_room = self.pending.span(self.me) < bounds.max_slot_requests
            && self.pending.bytes(self.me) < bounds.max_slot_bytes;
        if !has_room || !self.may_resize() || self.check_resize(resize).is_err() {
            return None;
        }
        if let Some((proposal, note)) = self.resize.take()?.note {
            let before = self.proposals.sent();
            self.propose(proposal, vec![note]);
            if self.proposals.sent() == before {
                return None;
            }
        }
        Some((resize.into(), self.pending.ready_requests(self.me).cloned().collect()))
    }
}
