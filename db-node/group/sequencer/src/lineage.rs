//! The broadcast's slots, as the log's lineage sees them.

use std::sync::Arc;

use agora_broadcast::{Delivery, Durable, Entry, Epoch, Request, Slot, Write};
use agora_group_replica::trail::Trail;
use agora_lineage::Era;
use agora_machine::Timestamp;

pub(crate) fn era(epoch: Epoch) -> Era {
    Era { number: epoch.counter, leader: epoch.coordinator.0.into() }
}

fn slot(
    trail: &Trail,
    slot: Slot,
    epoch: Epoch,
    time_ms: u64,
    requests: &[Arc<Request>],
) -> agora_lineage::Entry {
    trail.entry(slot.0, era(epoch), Timestamp(time_ms), requests.iter().flat_map(|request| &request.commands))
}

pub(crate) fn stored(trail: &Trail, Entry { sequence, bodies }: &Entry) -> agora_lineage::Entry {
    slot(trail, sequence.slot, sequence.epoch, sequence.time_ms, bodies)
}

pub(crate) fn delivered(trail: &Trail, delivery: &Delivery) -> agora_lineage::Entry {
    slot(trail, delivery.slot, delivery.epoch, delivery.time_ms, &delivery.requests)
}

/// Tells the trail which slot the state has reached.
pub(crate) fn locate(trail: &Trail, slot: Slot, epoch: Epoch) {
    trail.track(|tracker| tracker.locate(slot.0, era(epoch)));
}

/// Tells the trail of the log that a member starts with.
pub(crate) fn note_start(trail: &Trail, durable: &Durable) {
    note_appended(trail, durable.entries.iter().filter(|entry| entry.sequence.slot >= durable.applied));
    locate(trail, durable.applied, durable.applied_epoch);
    trail.track(|tracker| tracker.accept(era(durable.accepted)));
}

/// Tells the trail of a change to the log.
pub(crate) fn note_write(trail: &Trail, write: &Write) {
    match write {
        Write::Append(entries) => note_appended(trail, entries.iter()),
        Write::TruncateAfter(slot) => trail.track(|tracker| tracker.truncate(slot.0 + 1)),
        Write::Accept { epoch, .. } => trail.track(|tracker| tracker.accept(era(*epoch))),
        Write::Promise(_) | Write::Bind(_) | Write::Incarnation(_) | Write::Purge(_) => {}
    }
}

fn note_appended<'a>(trail: &Trail, entries: impl Iterator<Item = &'a Entry>) {
    for entry in entries.map(|entry| stored(trail, entry)) {
        trail.track(|tracker| tracker.append(entry));
    }
}
