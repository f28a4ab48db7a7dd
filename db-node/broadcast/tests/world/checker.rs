//! The invariants, checked over all members at every step.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use agora_broadcast::{
    Body, Delivery, DiskId, Entry, Epoch, Incarnation, ListChange, MemberId, MemberList, Message, Reason,
    Request, RequestId, RosterEntry, Sequence, Slot,
};

use super::disk::Disk;
use super::voters::Voters;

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
    pub members: Option<Voters>,
    /// The number of learners promoted to voter.
    pub promotions: u64,
    /// The number of changes to the group's size.
    pub resizes: u64,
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
                *known = Some(Voters::of(members));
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
        let next = members.after(change).expect("a committed change does not apply to the member list");
        self.promotions += u64::from(change.resize().is_none() && matches!(change, ListChange::Add { .. }));
        self.resizes += u64::from(next.active.len() != members.active.len());
        *members = next;
    }

    /// Whether a member id is active or joining.
    pub fn has(&self, member: MemberId) -> bool {
        self.members.as_ref().is_some_and(|members| members.has(member))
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
        let members = self.members.as_ref().expect("a group was bootstrapped");
        let disks = || nodes.clone().flat_map(|node| node.disks());
        let is_on_quorum = |list: &Voters, holds: &dyn Fn(&Disk) -> bool| {
            list.is_quorum(|_, voter| disks().any(|disk| disk.durable.disk == voter && holds(disk)))
        };
        // The quorum of a later change also commits the preceding slots, which are delivered first.
        let is_under_later_list = |disk: &Disk| {
            let later =
                disk.durable.entries.iter().filter(|entry| entry.sequence.slot > self.last_delivered());
            members.successors(later).iter().any(|(change, list)| {
                let has_change =
                    |disk: &Disk| disk.entry(change.slot).is_some_and(|it| it.sequence == **change);
                is_on_quorum(list, &|disk| has(disk) && has_change(disk))
            })
        };
        let is_durable = is_on_quorum(members, &has) || disks().any(is_under_later_list);
        assert!(is_durable, "durability: slot {slot} is on no quorum of {:?}", members.active);
    }
}

/// A member's disk, and those that it lost.
#[derive(Clone, Copy)]
pub struct Disks<'a> {
    pub disk: &'a Disk,
    pub lost: &'a [Disk],
}

impl<'a> Disks<'a> {
    fn disks(&self) -> impl Iterator<Item = &'a Disk> + use<'a> {
        std::iter::once(self.disk).chain(self.lost)
    }
}
