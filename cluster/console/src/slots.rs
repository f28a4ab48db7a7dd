//! The slot strip: committed slots of the customer log, and their owners.
//!
//! Slot k belongs to `roster[k mod len]` of the epoch that assigned it. Under load a slot would leave the strip
//! within a frame, so those around the last epoch change stay. Slots of an unknown epoch are omitted.

use std::ops::RangeInclusive;

use serde::Serialize;

use crate::eras::Era;
use crate::topology::Ring;

const SLOTS_MAX: u64 = 20;
/// Slots that stay on each side of the last epoch change.
const PINNED: u64 = 5;

#[derive(Clone, Debug, Serialize)]
pub struct Slot {
    slot: u64,
    epoch: u64,
    owner: String,
}

#[derive(Default)]
pub struct Slots {
    pub recent: Vec<Slot>,
    epoch: Option<u64>,
    /// The end of the log when the epoch was first seen, in case no node reports its first slot.
    seen: u64,
}

impl Slots {
    pub fn observe(&mut self, ring: &Ring, epochs: &[Era]) {
        if self.epoch.replace(ring.epoch) != Some(ring.epoch) {
            self.seen = ring.last;
        }
        let mut earlier =
            epochs.iter().rev().skip_while(|era| era.number != ring.epoch || era.roster != ring.roster);
        let reported = earlier.next().and_then(|era| era.first_slot);
        let mut next = reported.unwrap_or(self.seen.saturating_add(1));
        self.recent.clear();
        // An epoch may have assigned no slot.
        if let Some(previous) = earlier.find(|era| era.first_slot < reported)
            && let Some(first) = previous.first_slot.filter(|_| previous.is_established)
        {
            let before = first.max(next.saturating_sub(PINNED))..=ring.committed.min(next - 1);
            self.add(before, previous.number, &previous.roster);
            self.add(next..=ring.committed.min(next.saturating_add(PINNED - 1)), ring.epoch, &ring.roster);
            next = next.saturating_add(PINNED);
        }
        let remaining = SLOTS_MAX - self.recent.len() as u64;
        self.add(
            next.max(ring.committed.saturating_sub(remaining - 1))..=ring.committed,
            ring.epoch,
            &ring.roster,
        );
    }

    fn add(&mut self, slots: RangeInclusive<u64>, epoch: u64, roster: &[String]) {
        self.recent.extend(slots.filter_map(|slot| {
            let owner = roster.get(slot.checked_rem(roster.len() as u64)? as usize)?;
            Some(Slot { slot, epoch, owner: owner.clone() })
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn era(number: u64, roster: &str, first_slot: Option<u64>) -> Era {
        let roster = roster.chars().map(String::from).collect();
        Era { number, roster, first_slot, is_established: true, ..Era::default() }
    }

    fn strip(slots: &mut Slots, epochs: &[Era], committed: u64) -> Vec<String> {
        let Era { number: epoch, roster, .. } = epochs.last().unwrap().clone();
        slots.observe(&Ring { epoch, roster, committed, last: committed, ..Ring::default() }, epochs);
        slots.recent.iter().map(|it| format!("{}{}", it.slot, it.owner)).collect()
    }

    #[test]
    fn only_slots_of_a_known_epoch_get_an_owner() {
        let (slots, epochs) = (&mut Slots::default(), [era(1, "abc", None), era(2, "ac", None)]);
        assert!(strip(slots, &epochs[..1], 3).is_empty());
        assert_eq!(strip(slots, &epochs[..1], 5), ["4b", "5c"]);
        assert!(strip(slots, &epochs, 8).is_empty());
        assert_eq!(strip(slots, &epochs, 9), ["9c"]);
        assert_eq!(strip(slots, &epochs, u64::MAX).len() as u64, SLOTS_MAX);
    }

    #[test]
    fn the_last_epoch_change_stays_in_view() {
        let slots = &mut Slots::default();
        let mut epochs = [era(1, "abc", Some(1)), era(2, "a", Some(8)), era(3, "ac", Some(8))];
        assert_eq!(strip(slots, &epochs, 9).join(" "), "3a 4b 5c 6a 7b 8a 9c");
        assert_eq!(strip(slots, &epochs, 99)[..11].join(" "), "3a 4b 5c 6a 7b 8a 9c 10a 11c 12a 90a");
        epochs[0].is_established = false;
        assert_eq!(strip(slots, &epochs, 9), ["8a", "9c"]);
    }
}
