//! The last committed slots of the customer log, and their owners.
//!
//! Slot k belongs to `roster[k mod len]` of the epoch that assigned it. A status does not say where its epoch
//! began, so slots that were already in the log when an epoch was first seen are left out, not guessed.

use std::collections::VecDeque;

use serde::Serialize;

use crate::topology::Ring;

const SLOTS_MAX: usize = 20;

#[derive(Clone, Debug, Serialize)]
pub struct Slot {
    slot: u64,
    epoch: u64,
    owner: String,
}

#[derive(Default)]
pub struct Slots {
    pub recent: VecDeque<Slot>,
    epoch: Option<u64>,
    seen: u64,
}

impl Slots {
    pub fn observe(&mut self, ring: &Ring) {
        if self.epoch.replace(ring.epoch) != Some(ring.epoch) {
            self.seen = ring.last;
        }
        let seen = self.seen.max(ring.committed.saturating_sub(SLOTS_MAX as u64));
        self.recent.extend((seen..ring.committed).map(|before| before + 1).filter_map(|slot| {
            let owner = ring.roster.get(slot.checked_rem(ring.roster.len() as u64)? as usize)?;
            Some(Slot { slot, epoch: ring.epoch, owner: owner.clone() })
        }));
        self.recent.drain(..self.recent.len().saturating_sub(SLOTS_MAX));
        self.seen = seen.max(ring.committed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slots_of_a_known_epoch_get_an_owner() {
        let mut slots = Slots::default();
        let mut observe = |epoch, roster: &str, committed| {
            let roster = roster.chars().map(String::from).collect();
            slots.observe(&Ring { epoch, roster, committed, last: committed, ..Ring::default() });
            slots.recent.iter().map(|it| format!("{}{}", it.slot, it.owner)).collect::<Vec<_>>()
        };
        assert!(observe(1, "abc", 3).is_empty());
        assert_eq!(observe(1, "abc", 5), ["4b", "5c"]);
        assert_eq!(observe(2, "ac", 8), ["4b", "5c"]);
        assert_eq!(observe(2, "ac", 9), ["4b", "5c", "9c"]);
        assert_eq!(observe(2, "ac", u64::MAX).len(), SLOTS_MAX);
    }
}
