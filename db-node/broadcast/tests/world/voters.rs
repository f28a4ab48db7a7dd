//! The checkers' own model of the member list, independent of the protocol's encoding and quorum arithmetic.

use std::collections::{BTreeMap, BTreeSet};

use agora_broadcast::{DiskId, Entry, ListChange, MemberId, MemberList, MemberState, Resize, Sequence};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voters {
    pub group: DiskId,
    /// The ids that count in the group's size, with their voting disks.
    pub active: BTreeMap<MemberId, Option<DiskId>>,
    pub joining: BTreeSet<MemberId>,
}

impl Voters {
    pub fn of(list: &MemberList) -> Voters {
        let active = list.ids_in(MemberState::Active).map(|member| (member, list.seat(member).disk));
        Voters {
            group: list.group,
            active: active.collect(),
            joining: list.ids_in(MemberState::Joining).collect(),
        }
    }

    pub fn names(&self, member: MemberId, disk: DiskId) -> bool {
        self.active.get(&member) == Some(&Some(disk))
    }

    pub fn has(&self, member: MemberId) -> bool {
        self.active.contains_key(&member) || self.joining.contains(&member)
    }

    /// The list after a change, if the change is valid.
    pub fn after(&self, change: ListChange) -> Option<Voters> {
        let mut next = self.clone();
        let is_valid = match (change.resize(), change) {
            (Some(Resize::Enroll(member)), _) => !self.has(member) && next.joining.insert(member),
            (Some(Resize::Retire(member)), _) => {
                next.joining.remove(&member) || next.active.remove(&member).is_some()
            }
            (_, ListChange::Remove { member, disk }) => next.active.insert(member, None) == Some(Some(disk)),
            (_, ListChange::Add { member, disk }) => {
                let before = next.active.insert(member, Some(disk));
                before == Some(None) || next.joining.remove(&member)
            }
        };
        is_valid.then_some(next)
    }

    /// Whether `counts` holds for the voting disks of a majority.
    pub fn is_quorum(&self, counts: impl Fn(MemberId, DiskId) -> bool) -> bool {
        let counted =
            self.active.iter().filter(|(member, disk)| disk.is_some_and(|disk| counts(**member, disk)));
        2 * counted.count() > self.active.len()
    }

    /// Each change in `entries`, which follow this list, with the list that it leads to.
    pub fn successors<'a>(&self, entries: impl Iterator<Item = &'a Entry>) -> Vec<(&'a Sequence, Voters)> {
        let changes = entries.filter_map(|entry| Some((&entry.sequence, entry.sequence.change?)));
        let next = |list: &mut Voters, (sequence, change)| {
            *list = list.after(change)?;
            Some((sequence, list.clone()))
        };
        changes.scan(self.clone(), next).collect()
    }
}
