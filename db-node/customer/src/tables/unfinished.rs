//! Leases on purchases that are in flight or owe a void. One frontend holds each lease, and any other may
//! claim it once it expires in log time.
//!
//! The two kinds have separate queues. Voids pile up while the financial service is down, and must not delay
//! purchases that hold stock and block their session.
//!
//! Leases only avoid duplicate work. Every saga step is idempotent, so a stalled holder may safely continue
//! after its lease has expired.

use agora_machine::{CorruptRecord, Record, Table, TableId, Timestamp};
use agora_proto::limits::PURCHASE_LEASE;
use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use crate::keys::{ClaimKey, PurchaseKey};
use crate::limits::ms;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
    /// The claim's id, or the purchase's own id while the original frontend holds the lease.
    holder: ClaimKey,
    until_ms: u64,
}

/// The remaining work of a purchase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pending {
    /// Complete or abort it.
    End,
    /// Void its payment.
    Void,
}

/// Leases by purchase, indexed by expiry and by holder.
#[derive(Clone, Debug)]
pub(crate) struct Unfinished {
    pub(crate) rows: Table<PurchaseKey, Lease>,
    to_end: OrdSet<(u64, PurchaseKey)>,
    to_void: OrdSet<(u64, PurchaseKey)>,
    by_holder: OrdSet<(ClaimKey, PurchaseKey)>,
}

impl Unfinished {
    pub(crate) fn new(id: TableId) -> Self {
        let (to_end, to_void) = (OrdSet::new(), OrdSet::new());
        Unfinished { rows: Table::new(id), to_end, to_void, by_holder: OrdSet::new() }
    }

    pub(crate) fn contains(&self, id: PurchaseKey) -> bool {
        self.rows.contains_key(&id)
    }

    /// Leases a purchase to the frontend that serves the client's request.
    pub(crate) fn lease_to_runner(&mut self, id: PurchaseKey, now: Timestamp) {
        self.lease(id, Pending::End, ClaimKey(id.0), now);
    }

    fn lease(&mut self, id: PurchaseKey, pending: Pending, holder: ClaimKey, now: Timestamp) {
        self.finish(id);
        let lease = Lease { holder, until_ms: now.0.saturating_add(ms(PURCHASE_LEASE)) };
        self.index_lease(id, pending, lease);
        self.rows.insert(id, lease);
    }

    /// Moves a purchase to the void queue, keeping its lease.
    pub(crate) fn owes_void(&mut self, id: PurchaseKey) {
        let Some(entry) = self.rows.get(&id).map(|lease| (lease.until_ms, id)) else { return };
        self.to_end.remove(&entry);
        self.to_void.insert(entry);
    }

    /// Drops the lease.
    pub(crate) fn finish(&mut self, id: PurchaseKey) {
        if let Some(lease) = self.rows.remove(&id) {
            self.to_end.remove(&(lease.until_ms, id));
            self.to_void.remove(&(lease.until_ms, id));
            self.by_holder.remove(&(lease.holder, id));
        }
    }

    fn queue(&mut self, pending: Pending) -> &mut OrdSet<(u64, PurchaseKey)> {
        match pending {
            Pending::End => &mut self.to_end,
            Pending::Void => &mut self.to_void,
        }
    }

    /// Whether a lease of this kind has expired.
    pub(crate) fn any_due(&self, pending: Pending, now: Timestamp) -> bool {
        let queue = if pending == Pending::End { &self.to_end } else { &self.to_void };
        queue.get_min().is_some_and(|(until_ms, _)| *until_ms <= now.0)
    }

    /// Takes over up to `most` expired leases. A retried claim gets the same purchases.
    pub(crate) fn claim(
        &mut self,
        claim: ClaimKey,
        pending: Pending,
        now: Timestamp,
        most: usize,
    ) -> Vec<PurchaseKey> {
        let of_claim = (claim, PurchaseKey([0; 16]))..=(claim, PurchaseKey([u8::MAX; 16]));
        let held: Vec<_> = self.by_holder.range(of_claim).map(|(_, id)| *id).collect();
        if !held.is_empty() {
            return held;
        }
        let due = self.queue(pending).iter().take_while(|(until_ms, _)| *until_ms <= now.0).take(most);
        let due: Vec<_> = due.map(|(_, id)| *id).collect();
        for id in &due {
            self.lease(*id, pending, claim, now);
        }
        due
    }

    pub(crate) fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        self.rows.load(record)
    }

    /// Rebuilds the indexes.
    pub(crate) fn index(&mut self, pending: impl Fn(PurchaseKey) -> Pending) {
        for (id, lease) in self.rows.clone().iter() {
            self.index_lease(*id, pending(*id), *lease);
        }
    }

    fn index_lease(&mut self, id: PurchaseKey, pending: Pending, lease: Lease) {
        self.queue(pending).insert((lease.until_ms, id));
        self.by_holder.insert((lease.holder, id));
    }
}
