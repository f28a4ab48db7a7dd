//! The log entries that change a group's record of its shop. `agora-identity` says what they do.

use agora_identity::Generation;
use agora_identity::wire::Wire;
use agora_proto::shop::{Change, State};
use bytes::Bytes;
use prost::Message;

/// Starts the entry. As with a control entry, `check` refuses it from clients.
const PREFIX: &[u8] = b"\0shop";

/// The log entry for a change.
pub fn shop_command(change: &Change) -> Bytes {
    [PREFIX, &change.encode_to_vec()].concat().into()
}

pub(super) fn parse(command: &[u8]) -> Option<Change> {
    Change::decode(command.strip_prefix(PREFIX)?).ok()
}

/// Applies a change to the row of a group, whose id floor is its fencing generation. A malformed one does nothing.
pub(super) fn apply(row: &mut State, id_floor: &mut u64, change: &Change) {
    if let Some((mut state, change)) = agora_identity::State::from_wire(row).zip(Wire::from_wire(change)) {
        let mut generation = Generation(*id_floor);
        state.apply(&mut generation, &change);
        (*row, *id_floor) = (state.to_wire(), generation.0);
    }
}
