//! Changes of the group's size, and the fault model while they happen.

use agora_broadcast::{Delivery, MemberId, ProposalId, Resize, ResizeRefused};
use bytes::Bytes;

use super::World;
use super::voters::Voters;

/// The proposal of every enrollment's note. The ids of other proposals start at 1.
pub(super) const NOTE_PROPOSAL: ProposalId = ProposalId(0);
pub(super) const NOTE: Bytes = Bytes::from_static(b"note");

/// The smallest group that survives the loss of a disk.
const MEMBERS_MIN: usize = 3;

impl World {
    /// Asks a member for a change, which it assigns in its next turn.
    pub fn resize(&mut self, at: MemberId, resize: Resize) -> Result<(), ResizeRefused> {
        let member = self.node_mut(at).member.as_mut().ok_or(ResizeRefused::NotSequencing)?;
        let (verb, target, outcome) = match resize {
            Resize::Enroll(target) => ("enroll", target, member.enroll(target, Some((NOTE_PROPOSAL, NOTE)))),
            Resize::Retire(target) => ("retire", target, member.retire(target)),
            _ => unreachable!("there is no other change"),
        };
        self.trace.note(self.now, || match outcome {
            Ok(()) => format!("{at} is asked to {verb} {target}"),
            Err(why) => format!("{at} refuses to {verb} {target}: {why}"),
        });
        self.step(at, agora_broadcast::Input::Tick);
        outcome
    }

    /// The operator's policy: a removal leaves three members.
    pub fn may_retire(&self, at: MemberId, target: MemberId) -> bool {
        let list = self.node(at).member.as_ref().map(|member| Voters::of(&member.status().members));
        list.is_some_and(|list| list.active.len() > MEMBERS_MIN || list.joining.contains(&target))
    }

    /// The committed list, and every later one that a log may still commit.
    fn possible_lists(&self) -> Vec<Voters> {
        let Some(committed) = &self.checker.members else { return Vec::new() };
        let delivered = self.checker.last_delivered();
        let mut lists = vec![committed.clone()];
        for node in &self.nodes {
            let stored = node.disk.durable.entries.iter().filter(|entry| entry.sequence.slot > delivered);
            lists.extend(committed.successors(stored).into_iter().map(|(_, list)| list));
            let latest = node.member.as_ref().map(|member| member.status().members);
            lists.extend(latest.filter(|list| list.changed > delivered).map(|list| Voters::of(&list)));
        }
        lists
    }

    fn votes_in(&self, list: &Voters, id: MemberId) -> bool {
        list.names(id, self.node(id).disk.durable.disk)
    }

    /// A change may rest on stale news of a disk, and any list from three members on survives one wrong disk. So
    /// one disk is lost at a time, counting learners and retired members, whose ids may be added again.
    pub(super) fn may_lose_disk_while_resizing(&self, target: MemberId) -> bool {
        let lists = self.possible_lists();
        let is_repaired =
            |id: MemberId| self.node(id).lost.is_empty() || lists.iter().all(|list| self.votes_in(list, id));
        lists.iter().all(|list| list.active.len() >= MEMBERS_MIN)
            && self.members().all(|id| id == target || is_repaired(id))
    }

    /// Whether the group can progress without these members, whichever change is committed. A learner that is
    /// about to go silent may still be promoted.
    pub(super) fn may_be_absent_while_resizing(&self, absent: &[MemberId]) -> bool {
        self.possible_lists().iter().all(|list| {
            let present = list.active.keys().filter(|id| !absent.contains(id) && self.votes_in(list, **id));
            2 * present.count() > list.active.len() + list.joining.len()
        })
    }
}

/// An enrollment's note is the last request of its slot.
pub(super) fn check_note(delivery: &Delivery) {
    if let Some(Resize::Enroll(_)) = delivery.change.and_then(|change| change.resize()) {
        let last = delivery.requests.last().map(|request| &request.commands[..]);
        assert_eq!(last, Some(&[NOTE][..]), "an enrollment lacks its note");
    }
}
