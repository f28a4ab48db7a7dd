//! The tables of active and saved carts.

use agora_machine::{CorruptRecord, Record, Table, TableId};
use agora_proto::v1::customer::{Cart, CartLine};
use serde::{Deserialize, Serialize};

use crate::keys::{ItemKey, PurchaseKey, TokenHash};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Line {
    pub item: ItemKey,
    pub quantity: u32,
}

/// Sorted by item, without duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lines(pub(crate) Vec<Line>);

impl Lines {
    fn find(&self, item: ItemKey) -> Result<usize, usize> {
        self.0.binary_search_by_key(&item, |line| line.item)
    }

    pub(crate) fn quantity(&self, item: ItemKey) -> u32 {
        self.find(item).ok().and_then(|at| self.0.get(at)).map_or(0, |line| line.quantity)
    }

    /// A quantity of 0 removes the line.
    fn set(&mut self, item: ItemKey, quantity: u32) {
        match (self.find(item), quantity) {
            (Ok(at), 0) => drop(self.0.remove(at)),
            (Ok(at), _) => {
                if let Some(line) = self.0.get_mut(at) {
                    line.quantity = quantity;
                }
            }
            (Err(_), 0) => {}
            (Err(at), _) => self.0.insert(at, Line { item, quantity }),
        }
    }

    /// Saturating. Returns whether anything changed.
    fn subtract(&mut self, bought: &[Line]) -> bool {
        let mut changed = false;
        for line in bought {
            let there = self.quantity(line.item);
            changed |= there > 0;
            self.set(line.item, there.saturating_sub(line.quantity));
        }
        changed
    }

    pub(crate) fn to_wire(&self) -> Vec<CartLine> {
        self.0.iter().map(|line| CartLine { item: Some(line.item.into()), quantity: line.quantity }).collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ActiveCart {
    pub lines: Lines,
    /// The version of the saved cart that the session saw last.
    pub seen_version: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedCart {
    version: u64,
    lines: Lines,
}

#[derive(Clone, Debug)]
pub(crate) struct Carts {
    pub(crate) active: Table<TokenHash, ActiveCart>,
    /// By the buyer's id.
    pub(crate) saved: Table<u64, SavedCart>,
    /// The purchases in flight that expected a version of the saved cart, and use it up if they complete.
    pub(crate) locks: Table<PurchaseKey, ()>,
    /// The sessions whose lines another session may have too, and buy.
    pub(crate) copies: Table<TokenHash, ()>,
}

impl Carts {
    pub(crate) fn new(active: TableId, saved: TableId, locks: TableId, copies: TableId) -> Self {
        let (locks, copies) = (Table::new(locks), Table::new(copies));
        Carts { active: Table::new(active), saved: Table::new(saved), locks, copies }
    }

    pub(crate) fn saved_version(&self, buyer_id: u64) -> u64 {
        self.saved.get(&buyer_id).map_or(0, |saved| saved.version)
    }

    /// Gives a new session a copy of the buyer's saved cart.
    pub(crate) fn open_active(&mut self, token: TokenHash, buyer_id: u64) {
        let saved = self.saved.get(&buyer_id).cloned().unwrap_or_default();
        self.active.insert(token, ActiveCart { lines: saved.lines, seen_version: saved.version });
    }

    pub(crate) fn drop_active(&mut self, token: &TokenHash) {
        self.active.remove(token);
        self.copies.remove(token);
    }

    pub(crate) fn has_lines(&self, token: &TokenHash) -> bool {
        self.active.get(token).is_some_and(|cart| !cart.lines.0.is_empty())
    }

    pub(crate) fn active_lines(&self, token: &TokenHash) -> Lines {
        self.active.get(token).map(|cart| cart.lines.clone()).unwrap_or_default()
    }

    pub(crate) fn set_active(&mut self, token: &TokenHash, item: ItemKey, quantity: u32) {
        if !self.has_lines(token) {
            self.copies.remove(token);
        }
        self.active.update(token, |cart| cart.lines.set(item, quantity));
    }

    /// Writes the next version of the saved cart, and marks it as seen by the session.
    pub(crate) fn save(&mut self, token: &TokenHash, buyer_id: u64, lines: Lines) -> u64 {
        let version = self.saved_version(buyer_id).saturating_add(1);
        self.saved.insert(buyer_id, SavedCart { version, lines });
        self.active.update(token, |cart| cart.seen_version = version);
        version
    }

    /// Empties the session's cart and the buyer's saved cart.
    pub(crate) fn clear(&mut self, token: &TokenHash, buyer_id: u64) {
        if self.saved.get(&buyer_id).is_some_and(|saved| !saved.lines.0.is_empty()) {
            self.save(token, buyer_id, Lines::default());
        }
        let seen_version = self.saved_version(buyer_id);
        self.active.update(token, |cart| *cart = ActiveCart { lines: Lines::default(), seen_version });
    }

    /// Removes purchased units from the saved cart and, if the session still exists, from its cart.
    pub(crate) fn subtract(
        &mut self,
        session: Option<&TokenHash>,
        buyer_id: u64,
        id: PurchaseKey,
        bought: &[Line],
    ) {
        if let Some(token) = session {
            self.active.update(token, |cart| cart.lines.subtract(bought));
        }
        let had_lock = self.locks.remove(&id).is_some();
        let mut saved = self.saved.get(&buyer_id).cloned().unwrap_or_default();
        let before = saved.version;
        if saved.lines.subtract(bought) || had_lock {
            saved.version = before.saturating_add(1);
            if let Some(token) = session {
                self.active.update(token, |cart| {
                    // A session that missed an earlier change must still get its conflict.
                    if cart.seen_version == before {
                        cart.seen_version = saved.version;
                    }
                });
            }
            self.saved.insert(buyer_id, saved);
        }
    }

    pub(crate) fn to_wire(&self, token: &TokenHash, buyer_id: u64) -> Cart {
        let cart = self.active.get(token);
        let lines = cart.map(|cart| cart.lines.to_wire()).unwrap_or_default();
        let copy = cart.filter(|_| !lines.is_empty() && self.copies.contains_key(token));
        let copied_version = copy.map_or(0, |cart| cart.seen_version);
        Cart { lines, saved_version: self.saved_version(buyer_id), copied_version }
    }

    pub(crate) fn saved_to_wire(&self, buyer_id: u64) -> Cart {
        let lines = self.saved.get(&buyer_id).map(|cart| cart.lines.to_wire()).unwrap_or_default();
        Cart { lines, saved_version: self.saved_version(buyer_id), copied_version: 0 }
    }

    pub(crate) fn load_active(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        self.active.load(record)
    }

    pub(crate) fn load_saved(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        self.saved.load(record)
    }
}
