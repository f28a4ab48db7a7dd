//! Keeps a replica's [`Position`], by which `agora_identity::copies` compares it with other copies.

use std::sync::Arc;

use agora_identity::copies;
use agora_machine::Timestamp;
use agora_proto::repair::Position;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::machine::AnyMachine;

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Trail(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    position: Position,
    /// The log time of the state. It is behind the position while the log is replayed.
    applied: u64,
}

impl Trail {
    pub(crate) fn new(stored: Option<Position>) -> Trail {
        Trail(Arc::new(Mutex::new(Inner { position: stored.unwrap_or_default(), applied: 0 })))
    }

    pub fn position(&self) -> Position {
        self.0.lock().position.clone()
    }

    /// Notes a state that was loaded or installed. Whatever it has beyond the position may be a write.
    pub(crate) fn jump(&self, machine: &dyn AnyMachine) {
        let (Inner { position, applied }, time) = (&mut *self.0.lock(), machine.system().map(|it| it.time.0));
        *applied = time.unwrap_or(0);
        if *applied > position.time {
            (position.time, position.written) = (*applied, *applied);
        }
        name(position, machine);
    }

    /// Notes a batch that was applied. The log can fork only where a member is starting, so only such gaps are kept.
    pub(crate) fn follow(&self, machine: &dyn AnyMachine, batch: &[(Timestamp, Bytes)], is_starting: bool) {
        let Inner { position, applied } = &mut *self.0.lock();
        for (Timestamp(time), command) in batch {
            let after = std::mem::replace(applied, *time.max(applied));
            position.time = position.time.max(*applied);
            if is_starting {
                copies::note_gap(position, after, *applied);
            }
            if is_write(command) {
                position.written = position.written.max(*applied);
            }
        }
        name(position, machine);
    }

    /// Notes whose directory this is, once the node is a ready member.
    pub(crate) fn claim(&self, group: u64, member: u64) {
        let position = &mut self.0.lock().position;
        (position.group, position.member) = (group, Some(member));
    }

    /// Returns false, and learns nothing, if the two have forked.
    pub(crate) fn meet(&self, peer: &Position) -> bool {
        let position = &mut self.0.lock().position;
        let have_forked = copies::have_forked(position, peer);
        if !have_forked {
            copies::adopt(position, peer);
        }
        !have_forked
    }
}

fn name(position: &mut Position, machine: &dyn AnyMachine) {
    position.shop =
        machine.shop().and_then(|shop| shop.record.as_ref()).map_or(position.shop, |record| record.id);
    if let Some(system) = machine.system() {
        position.generation = position.generation.max(system.cluster.id_floor);
        position.clock_offset_ms = system.cluster.clock_offset_ms;
    }
}

/// A group also commits entries by itself: control entries, which start with 0, and sweeps, which are an empty message.
fn is_write(command: &[u8]) -> bool {
    !matches!(command, [] | [0, ..] | [_, 0] | [0x80..=0xff, _, 0])
}

#[test]
fn what_an_idle_group_commits_is_no_write() {
    use agora_proto::v1::{customer, product};
    use prost::Message;
    let own = [
        customer::Command::from(customer::command::Body::Sweep(Default::default())).encode_to_vec(),
        product::Command::from(product::command::Body::Sweep(Default::default())).encode_to_vec(),
        agora_machine::raise_id_floor(1).into(),
    ];
    let void =
        agora_proto::ledger::Command { body: Some(agora_proto::ledger::command::Body::Void("1".into())) };
    assert!(!own.iter().any(|command| is_write(command)) && is_write(&void.encode_to_vec()));
}
