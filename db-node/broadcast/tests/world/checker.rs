//! The invariants, checked over all members at every step.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use agora_broadcast::{
    Body, Delivery, DiskId, Entry, Epoch, Incarnation, ListChange, MemberId, MemberList, Message, Reason,
    Request, RequestId, RosterEntry, Sequence, Slot,
};

use super::disk::Disk;

/// The global history, collected from all members.
#[derive(Default)]
pub struct Checker {
    /// Proposed requests, by group and id.
    sent: HashMap<(DiskId, RequestId), Arc<Request>>,
    /// The first delivery of each slot.
    delivered: Vec<Delivery>,
    delivered_ids: BTreeSet<RequestId>,
    /// Per sender, the incarnation and the local_seq that was delivered last.
    last_of_sender: BTreeMap<MemberId, (Incarnation, u64)>,
    /// Assignments by group, epoch and slot. A second group exists only if the first was lost before any
    /// delivery.
    assigned: BTreeMap<(DiskId, Epoch, Slot), Sequence>,
    /// The epoch of each entry's predecessor.
    below: BTreeMap<(DiskId, Epoch, Slot), Epoch>,
    rosters: BTreeMap<(DiskId, Epoch), Vec<RosterEntry>>,
    reasons: BTreeMap<(DiskId, Epoch), Reason>,
    /// The voter list as of the last delivered slot.
    pub members: Option<MemberList>,
    /// The number of learners promoted to voter.
    pub promotions: u64,
}

impl Checker {
    pub fn sent(&mut self, group: DiskId, request: Arc<Request>) {
        let before = self.sent.insert((group, request.id), request);
        assert!(before.is_none(), "validity: a request's id was given out twice");
    }

    pub fn last_delivered(&self) -> Slot {
        Slot(self.delivered.len() as u64)
    }

    /// The time of the last slot that was delivered.
    pub fn last_time_ms(&self) -> u64 {
        self.delivered.last().map_or(0, |last| last.time_ms)
    }

    /// Records that a member bootstrapped a group, or joined it at slot 0.
    pub fn bootstrapped(&mut self, members: &MemberList) {
        match &mut self.members {
            Some(known) if known.group == members.group => {}
            // Any earlier group was lost with its initiator.
            known => {
                assert!(self.delivered.is_empty(), "a second group is bootstrapped");
                *known = Some(members.clone());
            }
        }
    }

    /// Checks an outgoing message.
    pub fn check_message(&mut self, message: &Message) {
        let group = message.envelope.group;
        match &message.body {
            Body::Sequence { sequence, .. } => self.assigned(group, sequence),
            Body::StartEpoch { epoch, roster, why, .. } => {
                let known = self.rosters.entry((group, *epoch)).or_insert_with(|| roster.clone());
                assert_eq!(known, roster, "epoch {epoch} has two rosters");
                // A restarted member has forgotten the reason.
                if let Some(why) = why {
                    let known = self.reasons.entry((group, *epoch)).or_insert(*why);
                    assert_eq!(known, why, "epoch {epoch} has two reasons");
                }
            }
            _ => {}
        }
    }

    fn assigned(&mut self, group: DiskId, sequence: &Sequence) {
        let key = (group, sequence.epoch, sequence.slot);
        let known = self.assigned.entry(key).or_insert_with(|| sequence.clone());
        assert_eq!(known, sequence, "one assignment per epoch and slot");
    }

    /// Checks a stored entry, whose predecessor is of epoch `below`.
    pub fn stored(&mut self, group: DiskId, entry: &Entry, below: Epoch) {
        self.assigned(group, &entry.sequence);
        let (epoch, slot) = (entry.sequence.epoch, entry.sequence.slot);
        let known = self.below.entry((group, epoch, slot)).or_insert(below);
        assert_eq!(*known, below, "prefix: slot {slot} of epoch {epoch} follows different histories");
    }

    /// Checks a delivery against the history and the current disks.
    pub fn delivered<'a>(&mut self, delivery: &Delivery, disks: impl Iterator<Item = Disks<'a>> + Clone) {
        let index = usize::try_from(delivery.slot.0 - 1).unwrap();
        if let Some(known) = self.delivered.get(index) {
            assert_eq!(known, delivery, "agreement");
            return;
        }
        assert_eq!(index, self.delivered.len(), "no holes: slot {} is delivered too early", delivery.slot);
        let last_time = self.delivered.last().map_or(0, |last| last.time_ms);
        assert!(delivery.time_ms >= last_time, "time goes back");
        for request in &delivery.requests {
            self.check_request(request);
        }
        self.delivered.push(delivery.clone());
        // In force from this slot on.
        if let Some(change) = delivery.change {
            self.list_changes(change);
        }
        self.check_durable(delivery.slot, disks);
    }

    /// Applies a committed membership change, which must be valid for the current list.
    fn list_changes(&mut self, change: ListChange) {
        let members = self.members.as_mut().expect("a group was bootstrapped");
        let (ListChange::Remove { member, .. } | ListChange::Add { member, .. }) = change;
        let voter = &mut members.seats[usize::from(member.0)].disk;
        match change {
            ListChange::Remove { disk, .. } => assert_eq!(voter.take(), Some(disk), "a non-voter is removed"),
            ListChange::Add { disk, .. } => {
                assert_eq!(voter.replace(disk), None, "a member id gets two voters");
                self.promotions += 1;
            }
        }
    }

    /// Whether `disk` is the voter for `member`.
    pub fn names(&self, member: MemberId, disk: DiskId) -> bool {
        self.members.as_ref().is_some_and(|members| members.names(member, disk))
    }

    fn check_request(&mut self, request: &Arc<Request>) {
        let group = self.members.as_ref().map(|members| members.group).unwrap_or_default();
        let sent = self.sent.get(&(group, request.id)).expect("validity: this was never sent");
        assert_eq!(sent, request, "validity: the request was altered");
        assert!(self.delivered_ids.insert(request.id), "integrity: {} is delivered twice", request.id);
        let RequestId { sender, incarnation, local_seq } = request.id;
        match self.last_of_sender.insert(sender, (incarnation, local_seq)) {
            Some((last, seq)) if last == incarnation => assert_eq!(local_seq, seq + 1, "per-sender order"),
            Some((last, _)) => assert!(incarnation > last && local_seq == 1, "per-sender order"),
            None => assert_eq!(local_seq, 1, "per-sender order"),
        }
    }

    /// Checks that a quorum of voters has the slot in its log or base. A lost disk counts until it is
    /// removed.
    pub fn check_durable<'a>(&self, slot: Slot, nodes: impl Iterator<Item = Disks<'a>> + Clone) {
        let Some(delivered) = self.delivered.get(usize::try_from(slot.0).unwrap() - 1) else { return };
        let has = |disk: &Disk| {
            let is_same = |entry: &Entry| {
                entry.bodies == delivered.requests
                    && entry.sequence.time_ms == delivered.time_ms
                    && entry.sequence.change == delivered.change
            };
            disk.durable.base.slot >= slot || disk.entry(slot).is_some_and(is_same)
        };
        let holds = |node: &Disks<'_>| {
            node.disks().filter(|disk| has(disk)).any(|disk| {
                self.names(node.member, disk.durable.disk)
                    || self.is_being_promoted(node.member, disk, nodes.clone())
            })
        };
        let holders = nodes.clone().filter(holds).count();
        let members = nodes.count();
        assert!(holders > members / 2, "durability: slot {slot} is on {holders} of {members} disks");
    }

    /// Whether the next membership change adds this disk, and a quorum including it has stored that change.
    /// This quorum also commits the preceding slots, which are delivered first.
    fn is_being_promoted<'a>(
        &self,
        member: MemberId,
        disk: &Disk,
        nodes: impl Iterator<Item = Disks<'a>> + Clone,
    ) -> bool {
        let is_vacant = self.members.as_ref().is_some_and(|members| members.seat(member).disk.is_none());
        let mut sequences = disk.durable.entries.iter().map(|entry| &entry.sequence);
        let next = sequences.find(|next| next.slot > self.last_delivered() && next.change.is_some());
        let change = Some(ListChange::Add { member, disk: disk.durable.disk });
        let Some(add) = next.filter(|next| is_vacant && next.change == change) else { return false };
        let has = |disk: &Disk| disk.entry(add.slot).is_some_and(|entry| entry.sequence == *add);
        let holds = |node: &Disks<'_>| {
            node.member == member
                || node.disks().any(|disk| self.names(node.member, disk.durable.disk) && has(disk))
        };
        nodes.clone().filter(holds).count() > nodes.count() / 2
    }
}

/// A member's disk, and those that it lost.
#[derive(Clone, Copy)]
pub struct Disks<'a> {
    pub member: MemberId,
    pub disk: &'a Disk,
    pub lost: &'a [Disk],
}

impl<'a> Disks<'a> {
    fn disks(&self) -> impl Iterator<Item = &'a Disk> + use<'a> {
        std::iter::once(self.disk).chain(self.lost)
    }
}
