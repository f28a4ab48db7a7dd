//! What to do with a copy. Nodes, `health`, `replace-node` and `recover` all ask here, and add only the wording.

use std::cmp::{Ordering, Reverse};

use crate::compare::{Comparison, Finding, Logs, Position, Relation, compare};
use crate::lineage::Holds;

/// What may become of a copy, if the store is to go on from the one that it was compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The other has all its writes. It may be overwritten or deleted.
    GiveUp,
    /// An operator's recovery or restore has replaced it. It may be set aside, but not deleted.
    Fenced,
    /// Nobody can tell what it holds. It may be set aside, but not deleted, and a recovery asks first.
    SetAside,
    /// It has writes that the other lacks, so the store should go on from this copy instead.
    GoOnFromIt,
    /// Each has writes that the other lacks. Both stay until a person chooses.
    Choose,
}

impl Step {
    /// Whether to go on without the copy would lose writes that it is known to have.
    pub fn is_needed(self) -> bool {
        matches!(self, Step::GoOnFromIt | Step::Choose)
    }
}

/// The one decision about a copy.
///
/// # Panics
/// A bug would give up a copy whose writes the other is not known to have.
pub fn next_step(comparison: Comparison) -> Step {
    let step = match (comparison.relation, comparison.generation) {
        (Relation::Same | Relation::Behind, _) => Step::GiveUp,
        (_, Ordering::Less) => Step::Fenced,
        (Relation::Ahead, _) | (_, Ordering::Greater) => Step::GoOnFromIt,
        (Relation::Diverged, _) => Step::Choose,
        (Relation::Unknown, _) => Step::SetAside,
    };
    assert!(step != Step::GiveUp || comparison.is_held == Holds::Yes, "{comparison:?} permits no deletion");
    step
}

/// What a member does about a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meeting {
    /// The protocol may run between them. It may append to either log, and truncate a tail that a later era overrules.
    Link,
    /// They exchange nothing, and this member stays in its group.
    Refuse,
    /// This member stops taking part. It keeps its data until a repair or an operator replaces that.
    Leave,
}

/// Whether the peer has a quorum and serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    /// It speaks for a group.
    Serves,
    /// It speaks only for itself.
    Waits,
}

/// Decides a handshake from this member's position, the peer's summary, and what the peer found about this member's.
pub fn meet(own: &Position, theirs: &Position, by_peer: Finding, peer: Peer) -> Meeting {
    let by_own = own.examine(theirs);
    let comparison = Comparison::new(own, theirs, by_own, by_peer);
    if matches!(comparison.logs, Logs::OneLine | Logs::Unrecorded) {
        return Meeting::Link;
    }
    let peers_step = next_step(Comparison::new(theirs, own, by_peer, by_own));
    match (comparison.generation, next_step(comparison), peers_step) {
        (Ordering::Greater, ..) => Meeting::Refuse,
        (Ordering::Less, ..) => Meeting::Leave,
        // The dispute ends by itself if the member that is outranked was only catching up.
        _ if comparison.logs == Logs::Disputed && !(by_peer.is_outranked && peer == Peer::Serves) => {
            Meeting::Refuse
        }
        // This member lacks writes, so it must not answer for the store.
        (_, Step::Choose, _) | (_, Step::GiveUp, Step::GoOnFromIt) => Meeting::Leave,
        // Neither is known to be the better copy, so the one without a group gives way.
        (_, Step::GiveUp | Step::SetAside, _) if peer == Peer::Serves => Meeting::Leave,
        _ => Meeting::Refuse,
    }
}

/// What a member does with a peer's snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Install {
    /// The snapshot has every write of the state that it replaces.
    Overwrite,
    /// The snapshot is no later than the state, or the two have forked. In that case the next handshake decides who leaves.
    Refuse,
    /// The snapshot is not known to have this member's writes. The member leaves, so that a repair sets them aside.
    Leave,
}

/// The copy to go on from. No other copy is ahead of it, but others may have diverged from it or be unknown. Among such
/// equals it is a `preferred` one, and then the one that would win an election.
pub fn latest<T>(
    copies: &[T],
    position: impl Fn(&T) -> &Position,
    preferred: impl Fn(&T) -> bool,
) -> Option<&T> {
    copies.iter().rev().max_by_key(|copy| {
        let own = position(copy);
        let steps = Vec::from_iter(copies.iter().map(|other| next_step(compare(position(other), own))));
        let count = |step| steps.iter().filter(|it| **it == step).count();
        let has_all = count(Step::GiveUp) == steps.len();
        (has_all, Reverse(count(Step::GoOnFromIt)), preferred(copy), own.era, own.last_index())
    })
}
