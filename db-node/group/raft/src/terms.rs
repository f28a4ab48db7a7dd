//! Why a term began, for operators. Only its winner knows: a vote request carries no reason.

use agora_group_replica::diagnostics::Era;
use agora_group_replica::membership::RaftMember;

use crate::types::NodeId;

/// Why this node campaigned against a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Disconnected,
    Silent,
    /// It is heard, but can't be called.
    Unreachable,
    Transfer,
}

/// Turns changes of the leader into records.
#[derive(Debug)]
pub(crate) struct Terms {
    me: usize,
    /// Terms up to this one began before this node started.
    term_at_start: u64,
    /// The last term that had a leader, and that leader.
    last: Option<(u64, usize)>,
    cause: Option<(usize, Cause)>,
}

impl Terms {
    pub(crate) fn new(me: NodeId, term_at_start: u64) -> Terms {
        Terms { me: me.member(), term_at_start, last: None, cause: None }
    }

    /// The latest cause counts.
    pub(crate) fn note(&mut self, leader: NodeId, cause: Cause) {
        self.cause = Some((leader.member(), cause));
    }

    /// The record of a term, when it is first seen with a leader. `down` lists the members whose links are down.
    pub(crate) fn observe(
        &mut self,
        term: u64,
        leader: usize,
        members: &[RaftMember],
        down: &[usize],
    ) -> Option<Era> {
        let previous = self.last.replace((term, leader));
        if previous == self.last {
            return None;
        }
        let (cause, mut era) = (self.cause.take(), Era::new(term, leader));
        if leader != self.me || term <= self.term_at_start {
            return Some(era);
        }
        let name = |id| {
            let member = members.iter().find(|member| member.seat == id && !member.name.is_empty());
            member.map_or("the leader", |member| &member.name)
        };
        let reason = match (cause, previous) {
            (Some((old, Cause::Disconnected)), _) => format!("the connection to {} broke", name(old)),
            (Some((old, Cause::Silent)), _) => format!("{} sent no heartbeats", name(old)),
            (Some((old, Cause::Unreachable)), _) => format!("{} could not be reached", name(old)),
            (Some((old, Cause::Transfer)), _) => format!("{} transferred its leadership", name(old)),
            (None, Some((_, old))) => format!("{} lost its leadership", name(old)),
            (None, None) if term == 1 => "the group was bootstrapped".into(),
            (None, None) => format!("{} found no leader when it started", name(leader)),
        };
        let left_out = members.iter().filter(|member| member.votes).filter_map(|member| match member.seat {
            id if cause == Some((id, Cause::Silent)) => Some((id, "no response".into())),
            id => down.contains(&id).then(|| (id, "unreachable".into())),
        });
        (era.reason, era.left_out) = (Some(reason), left_out.collect());
        Some(era)
    }
}
