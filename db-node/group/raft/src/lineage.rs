//! openraft's entries, as the log's lineage sees them.

use agora_group_replica::trail::Trail;
use agora_lineage::Era;
use agora_machine::Timestamp;
use openraft::EntryPayload;

use crate::types::{Entry, LogId};

pub(crate) fn era(id: LogId) -> Era {
    Era { number: id.leader_id.term, leader: id.leader_id.node_id.to_bits() }
}

pub(crate) fn entry(trail: &Trail, entry: &Entry) -> agora_lineage::Entry {
    let (time_ms, commands) = match &entry.payload {
        EntryPayload::Normal(batch) => (batch.time_ms, &batch.commands[..]),
        EntryPayload::Blank | EntryPayload::Membership(_) => (0, &[][..]),
    };
    trail.entry(entry.log_id.index, era(entry.log_id), Timestamp(time_ms), commands.iter())
}
