//! Fair admission to a shared budget, by a dynamic threshold.

use imbl::HashMap;

use crate::record::TableId;
use crate::table::Table;
use crate::time::Timestamp;

/// Under pressure an owner may hold this fraction of what is still free. Heavy owners are then refused,
/// and it takes hundreds of them to crowd out a light one.
const SHARE_OF_FREE: u64 = 64;
const HOUR_MS: u64 = 3_600_000;
/// Memory of one row of [`HourlyUsage`], with its index entry.
const USAGE_ROW_BYTES: u64 = 96;

/// The bytes that each owner holds.
#[derive(Clone, Debug, Default)]
pub(super) struct Shares {
    by_owner: HashMap<u64, u64>,
}

impl Shares {
    pub(super) fn add(&mut self, owner: u64, bytes: u64) {
        *self.by_owner.entry(owner).or_default() += bytes;
    }

    pub(super) fn remove(&mut self, owner: u64, bytes: u64) {
        let held = self.by_owner.entry(owner).or_default();
        debug_assert!(*held >= bytes, "an owner frees more than it holds");
        *held = held.saturating_sub(bytes);
        if *held == 0 {
            self.by_owner.remove(&owner);
        }
    }

    /// Whether this owner may add a record. Pressure starts at three quarters of the budget.
    pub(super) fn admits(&self, owner: u64, used: u64, budget: u64) -> bool {
        let free = budget.saturating_sub(used);
        free > budget / 4 || self.held(owner) < free / SHARE_OF_FREE
    }

    pub(super) fn held(&self, owner: u64) -> u64 {
        self.by_owner.get(&owner).copied().unwrap_or(0)
    }
}

/// Bytes added to the deduplication table per owner and hour. That table's rows do not name their owners.
#[derive(Clone, Debug)]
pub(super) struct HourlyUsage {
    /// Bytes by the end of the hour in which they expire, and by owner.
    pub(super) rows: Table<(u64, u64), u64>,
    pub(super) shares: Shares,
}

impl HourlyUsage {
    pub(super) fn new(id: TableId) -> Self {
        HourlyUsage { rows: Table::new(id), shares: Shares::default() }
    }

    /// The memory that this bookkeeping takes itself.
    pub(super) fn bytes(&self) -> u64 {
        self.rows.len() as u64 * USAGE_ROW_BYTES
    }

    pub(super) fn charge(&mut self, owner: u64, bytes: u64, expires_ms: u64) {
        let key = (expires_ms.div_ceil(HOUR_MS).saturating_mul(HOUR_MS), owner);
        self.rows.insert(key, self.rows.get(&key).unwrap_or(&0) + bytes);
        self.shares.add(owner, bytes);
    }

    pub(super) fn first_expired(&self, now: Timestamp) -> Option<(u64, u64)> {
        self.rows.iter().next().map(|(key, _)| *key).filter(|(expires_ms, _)| *expires_ms < now.0)
    }

    pub(super) fn expire(&mut self, now: Timestamp, most: usize) {
        for _ in 0..most {
            let Some(key) = self.first_expired(now) else { return };
            self.shares.remove(key.1, self.rows.remove(&key).unwrap_or(0));
        }
    }

    pub(super) fn index(&mut self) {
        self.rows.iter().for_each(|((_, owner), bytes)| self.shares.add(*owner, *bytes));
    }
}
