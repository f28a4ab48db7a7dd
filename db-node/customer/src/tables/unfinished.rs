//! Leases on unfinished sagas: purchases and refunds. One frontend holds each lease, and any other may claim it
//! once it expires in log time.
//!
//! There are two queues. Voids and repayments pile up while the financial service is down, and must not delay
//! sagas that hold stock or block a session.
//!
//! Leases only avoid duplicate work. Every saga step is idempotent, so a stalled holder may safely continue
//! after its lease has expired.

use agora_machine::{CorruptRecord, Record, Table, TableId, Timestamp};
use agora_proto::limits::PURCHASE_LEASE;
use agora_proto::v1::customer;
use imbl::OrdSet;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::keys::ClaimKey;
use crate::limits::ms;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
    /// The claim's id, or the purchase's own id while the original frontend holds the lease.
    holder: ClaimKey,
    until_ms: u64,
}

/// What a saga waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pending {
    /// Completing or aborting a purchase, or returning a line's units.
    Databases,
    /// A void or a repayment.
    Payment,
}

/// Leases by saga, indexed by expiry and by holder.
#[derive(Clone, Debug)]
pub(crate) struct Unfinished<K: Ord + Clone> {
    pub(crate) rows: Table<K, Lease>,
    for_databases: OrdSet<(u64, K)>,
    for_payment: OrdSet<(u64, K)>,
    by_holder: OrdSet<(ClaimKey, K)>,
}

impl<K> Unfinished<K>
where
    K: Copy + Default + Ord + Into<ClaimKey> + Serialize + DeserializeOwned + Send + 'static,
{
    pub(crate) fn new(id: TableId) -> Self {
        let (for_databases, for_payment) = (OrdSet::new(), OrdSet::new());
        Unfinished { rows: Table::new(id), for_databases, for_payment, by_holder: OrdSet::new() }
    }

    pub(crate) fn contains(&self, id: K) -> bool {
        self.rows.contains_key(&id)
    }

    /// Leases a saga to the frontend that serves the client's request.
    pub(crate) fn lease_to_runner(&mut self, id: K, now: Timestamp) {
        self.lease(id, Pending::Databases, id.into(), now);
    }

    /// Lets any frontend claim a saga at once.
    pub(crate) fn offer(&mut self, id: K) {
        self.set(id, Pending::Databases, Lease { holder: id.into(), until_ms: 0 });
    }

    fn lease(&mut self, id: K, pending: Pending, holder: ClaimKey, now: Timestamp) {
        self.set(id, pending, Lease { holder, until_ms: now.0.saturating_add(ms(PURCHASE_LEASE)) });
    }

    fn set(&mut self, id: K, pending: Pending, lease: Lease) {
        self.finish(id);
        self.index_lease(id, pending, lease);
        self.rows.insert(id, lease);
    }

    /// Moves a saga to the payment queue, keeping its lease.
    pub(crate) fn awaits_payment(&mut self, id: K) {
        let Some(entry) = self.rows.get(&id).map(|lease| (lease.until_ms, id)) else { return };
        self.for_databases.remove(&entry);
        self.for_payment.insert(entry);
    }

    /// Drops the lease.
    pub(crate) fn finish(&mut self, id: K) {
        if let Some(lease) = self.rows.remove(&id) {
            self.for_databases.remove(&(lease.until_ms, id));
            self.for_payment.remove(&(lease.until_ms, id));
            self.by_holder.remove(&(lease.holder, id));
        }
    }

    fn queue(&mut self, pending: Pending) -> &mut OrdSet<(u64, K)> {
        match pending {
            Pending::Databases => &mut self.for_databases,
            Pending::Payment => &mut self.for_payment,
        }
    }

    /// Whether a lease of this kind has expired.
    fn any_due(&self, pending: Pending, now: Timestamp) -> bool {
        let queue = if pending == Pending::Databases { &self.for_databases } else { &self.for_payment };
        queue.get_min().is_some_and(|(until_ms, _)| *until_ms <= now.0)
    }

    /// Takes over up to `most` expired leases. A retried claim gets the same ones.
    pub(crate) fn claim(&mut self, claim: ClaimKey, pending: Pending, now: Timestamp, most: usize) -> Vec<K> {
        let held = self.by_holder.range((claim, K::default())..).take_while(|(holder, _)| *holder == claim);
        let held: Vec<_> = held.map(|(_, id)| *id).collect();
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

    pub(crate) fn to_wire(&self, now: Timestamp) -> customer::Unfinished {
        customer::Unfinished {
            purchases: u64::try_from(self.rows.len()).unwrap_or(u64::MAX),
            due: self.any_due(Pending::Databases, now),
            voids_due: self.any_due(Pending::Payment, now),
        }
    }

    pub(crate) fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        self.rows.load(record)
    }

    /// Rebuilds the indexes.
    pub(crate) fn index(&mut self, pending: impl Fn(K) -> Pending) {
        for (id, lease) in self.rows.clone().iter() {
            self.index_lease(*id, pending(*id), *lease);
        }
    }

    fn index_lease(&mut self, id: K, pending: Pending, lease: Lease) {
        self.queue(pending).insert((lease.until_ms, id));
        self.by_holder.insert((lease.holder, id));
    }
}
