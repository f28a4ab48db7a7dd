//! A replica's position: the last applied slot and the epoch that assigned it. After a restart, the epoch
//! shows whether the log agrees with the state.

use agora_broadcast::{Epoch, MemberId, Slot};

pub(crate) fn of(slot: Slot, epoch: Epoch) -> Vec<u8> {
    let mut bytes = slot.0.to_be_bytes().to_vec();
    bytes.extend(epoch.counter.to_be_bytes());
    bytes.extend(epoch.coordinator.0.to_be_bytes());
    bytes
}

/// A missing or malformed position counts as slot 0. The whole log is then replayed, or rejected if it was
/// purged.
pub(crate) fn slot(position: Option<&[u8]>) -> Slot {
    position.and_then(read).map_or(Slot(0), |(slot, _)| slot)
}

pub(crate) fn read(position: &[u8]) -> Option<(Slot, Epoch)> {
    let (slot, rest) = position.split_first_chunk()?;
    let (counter, rest) = rest.split_first_chunk()?;
    let coordinator = MemberId(u16::from_be_bytes(rest.try_into().ok()?));
    let epoch = Epoch { counter: u64::from_be_bytes(*counter), coordinator };
    Some((Slot(u64::from_be_bytes(*slot)), epoch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_round_trip_and_malformed_ones_are_slot_zero() {
        let epoch = Epoch { counter: 7, coordinator: MemberId(3) };
        let bytes = of(Slot(42), epoch);
        assert_eq!(read(&bytes), Some((Slot(42), epoch)));
        assert_eq!(slot(Some(&bytes)), Slot(42));
        assert_eq!(slot(Some(&bytes[1..])), Slot(0));
        assert_eq!(slot(None), Slot(0));
    }
}
