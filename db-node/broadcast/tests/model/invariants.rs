//! Global invariants, checked in every state.

use std::collections::BTreeMap;
use std::sync::Arc;

use agora_broadcast::{Body, Delivery, Entry, Epoch, MemberId, Message, RequestId, Slot};

use super::disk::Disk;
use super::node::{Node, command_of};
use super::voters::Voters;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Invariant {
    Agreement,
    Validity,
    Integrity,
    SenderOrder,
    NoHoles,
    MonotoneTime,
    Durability,
    OneAssignment,
    OneRoster,
    Prefix,
    CompleteInitialLog,
    DurableBeforeSent,
    LinearizableReads,
    ImpossibleEpoch,
    Assertion,
}

/// Checks the first delivery of a slot against all earlier slots.
pub fn check_next(before: &[Arc<Delivery>], next: &Delivery, nodes: &[Arc<Node>]) -> Result<(), Invariant> {
    if next.slot.0 != before.len() as u64 + 1 {
        return Err(Invariant::NoHoles);
    }
    if before.last().is_some_and(|last| last.time_ms > next.time_ms) {
        return Err(Invariant::MonotoneTime);
    }
    let mut last_of_sender = BTreeMap::new();
    for request in before.iter().flat_map(|delivery| &delivery.requests) {
        last_of_sender.insert(request.id.sender, request.id);
    }
    let earlier: Vec<RequestId> =
        before.iter().flat_map(|delivery| &delivery.requests).map(|request| request.id).collect();
    for request in &next.requests {
        let id @ RequestId { sender, incarnation, local_seq } = request.id;
        let proposed = nodes[usize::from(sender.0)].proposed.get(&incarnation).copied().unwrap_or(0);
        if local_seq > proposed || request.commands != [command_of(sender, incarnation, local_seq)] {
            return Err(Invariant::Validity);
        }
        if earlier.contains(&id) {
            return Err(Invariant::Integrity);
        }
        let is_in_order = match last_of_sender.insert(sender, id) {
            Some(last) if last.incarnation == incarnation => local_seq == last.local_seq + 1,
            Some(last) => incarnation > last.incarnation && local_seq == 1,
            None => local_seq == 1,
        };
        if !is_in_order {
            return Err(Invariant::SenderOrder);
        }
    }
    Ok(())
}

/// A delivered slot stays on a quorum of the last delivered list, or of a later list together with its change.
pub fn check_durable(delivered: &[Arc<Delivery>], nodes: &[Arc<Node>]) -> Result<(), Invariant> {
    // The model never purges, so every base has the first list.
    let first = Voters::of(&nodes[0].disk.durable.base.members);
    let mut changes = delivered.iter().filter_map(|delivery| delivery.change);
    let list = changes.try_fold(first, |list, change| list.after(change)).ok_or(Invariant::Validity)?;
    let disk = |member: MemberId| &nodes[usize::from(member.0)].disk;
    let is_held = |delivery: &Arc<Delivery>| {
        let is_same = |entry: &Entry| {
            entry.bodies == delivery.requests
                && (entry.sequence.time_ms, entry.sequence.change) == (delivery.time_ms, delivery.change)
        };
        let has = |disk: &Disk| disk.entry(delivery.slot).is_some_and(is_same);
        let is_under_later_list = |node: &Arc<Node>| {
            list.successors(node.disk.durable.entries.iter().skip(delivered.len())).iter().any(
                |(change, list)| {
                    let has_change =
                        |disk: &Disk| disk.entry(change.slot).is_some_and(|it| it.sequence == **change);
                    list.is_quorum(|member, _| has(disk(member)) && has_change(disk(member)))
                },
            )
        };
        list.is_quorum(|member, _| has(disk(member))) || nodes.iter().any(is_under_later_list)
    };
    if delivered.iter().all(is_held) { Ok(()) } else { Err(Invariant::Durability) }
}

/// Two logs with the same epoch at a slot are identical up to that slot.
pub fn check_prefix(nodes: &[Arc<Node>]) -> Result<(), Invariant> {
    let logs = || nodes.iter().map(|node| &node.disk.durable.entries);
    for (one, other) in logs().flat_map(|one| logs().map(move |other| (one, other))) {
        let is_shared = |(a, b): (&Entry, &Entry)| a.sequence.epoch == b.sequence.epoch;
        let shared = one.iter().zip(other).rposition(is_shared).map_or(0, |index| index + 1);
        if one[..shared] != other[..shared] {
            return Err(Invariant::Prefix);
        }
    }
    Ok(())
}

/// A member that has durably accepted an epoch has its entire initial log.
pub fn check_initial_log<'a>(
    node: &Node,
    earlier: impl Iterator<Item = &'a Message>,
) -> Result<(), Invariant> {
    let accepted = node.disk.durable.accepted;
    let epoch_at = |slot: Slot| node.disk.entry(slot).map(|entry| entry.sequence.epoch);
    for message in earlier {
        let Body::StartEpoch { epoch, history, .. } = &message.body else { continue };
        let mut from = history.base().1;
        let has_run = |run: &(Epoch, Slot)| {
            let has = (from.0 + 1..=run.1.0).all(|slot| epoch_at(Slot(slot)) == Some(run.0));
            from = run.1;
            has
        };
        if *epoch == accepted && !history.runs().iter().all(has_run) {
            return Err(Invariant::CompleteInitialLog);
        }
    }
    Ok(())
}

/// Each slot of an epoch is assigned once, and each epoch has one roster.
pub fn check_sent<'a>(new: &Message, earlier: impl Iterator<Item = &'a Message>) -> Result<(), Invariant> {
    for old in earlier {
        match (&new.body, &old.body) {
            (Body::Sequence { sequence: a, .. }, Body::Sequence { sequence: b, .. })
                if (a.epoch, a.slot) == (b.epoch, b.slot) && a != b =>
            {
                return Err(Invariant::OneAssignment);
            }
            (
                Body::StartEpoch { epoch: a, roster: roster_a, .. },
                Body::StartEpoch { epoch: b, roster: roster_b, .. },
            ) if a == b && roster_a != roster_b => return Err(Invariant::OneRoster),
            _ => {}
        }
    }
    Ok(())
}
