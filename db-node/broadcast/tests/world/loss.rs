//! Disk loss: a member restarts with an empty disk, or with one that it lost earlier.

use agora_broadcast::{DiskId, ListChange, MemberId, Slot};

use super::World;
use super::disk::Disk;
use super::marketplace::Replica;

impl World {
    /// Restarts a member with an empty disk.
    pub fn lose_disk(&mut self, id: MemberId) {
        self.disks += 1;
        // A sole founder would bootstrap at once. A real driver listens for a group first.
        if self.is_resizing && self.node(id).file.len() == 1 {
            self.node_mut(id).file = self.members().collect();
        }
        self.change_disk(id, Disk::empty(DiskId(self.disks)), Replica::default());
        self.trace.note(self.now, || format!("{id} loses its disk, and starts with an empty one"));
        self.start(id);
    }

    /// Restarts a member with the disk that it lost last, and loses its current one.
    pub fn return_disk(&mut self, id: MemberId) {
        let node = self.node_mut(id);
        if let (Some(disk), Some(replica)) = (node.lost.pop(), node.lost_replicas.pop()) {
            self.change_disk(id, disk, replica);
            self.trace.note(self.now, || format!("{id} gets its previous disk back"));
            self.restart(id);
        }
    }

    fn change_disk(&mut self, id: MemberId, disk: Disk, replica: Replica) {
        let applied = self.node(id).disk.applied;
        if self.is_up(id) {
            self.crash_keeping(id, 0, applied);
        }
        let node = self.node_mut(id);
        let lost = std::mem::replace(&mut node.disk, disk);
        node.lost.push(lost);
        let lost = std::mem::replace(&mut node.replica, replica);
        node.lost_replicas.push(lost);
    }

    /// Whether a member's disk is a voter as of the last delivered slot.
    pub fn is_voter(&self, id: MemberId) -> bool {
        self.checker.names(id, self.node(id).disk.durable.disk)
    }

    /// Whether any log holds an undelivered removal of a member's disk.
    fn has_pending_removal(&self, id: MemberId) -> bool {
        let (disk, delivered) = (self.node(id).disk.durable.disk, self.checker.last_delivered());
        let removal = ListChange::Remove { member: id, disk };
        self.nodes.iter().any(|node| match &node.member {
            Some(member) => {
                let members = member.status().members;
                members.changed > delivered && !members.names(id, disk)
            }
            None => node
                .disk
                .durable
                .entries
                .iter()
                .any(|entry| entry.sequence.slot > delivered && entry.sequence.change == Some(removal)),
        })
    }

    /// The fault model: a quorum of voters always survives. Before the first delivery, only a minority loses
    /// disks.
    pub fn may_lose_disk(&self, target: MemberId) -> bool {
        if self.is_resizing {
            self.may_lose_disk_while_resizing(target)
        } else {
            self.leaves_majority(&[target])
        }
    }

    /// Whether the group can progress without these members. Bootstrap needs all of them.
    pub fn may_be_absent(&self, absent: &[MemberId]) -> bool {
        if self.is_resizing {
            return self.may_be_absent_while_resizing(absent);
        }
        self.checker.last_delivered() > Slot(0) && self.leaves_majority(absent)
    }

    fn leaves_majority(&self, without: &[MemberId]) -> bool {
        let members = self.nodes.len();
        let is_without = |id: &MemberId| match self.checker.last_delivered() {
            Slot(0) => !self.node(*id).lost.is_empty(),
            _ => !self.is_voter(*id) || self.has_pending_removal(*id),
        };
        let lost = self.members().filter(|id| without.contains(id) || is_without(id)).count();
        members - lost > members / 2
    }

    /// A disk returns only to the group that it was lost from.
    pub fn may_return_disk(&self, target: MemberId) -> bool {
        let group = self.checker.members.as_ref().map(|members| members.group);
        let last = self.node(target).lost.last();
        let is_of_group = last.is_some_and(|disk| Some(disk.durable.base.members.group) == group);
        let may_go = (!self.is_voter(target) && !self.is_resizing) || self.may_lose_disk(target);
        self.checker.last_delivered() > Slot(0) && is_of_group && may_go
    }
}
