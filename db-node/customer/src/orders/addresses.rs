//! Delivery addresses. A closed account keeps one only while its purchase has a line to ship.

use agora_machine::Timestamp;
use agora_proto::common::Refusal;
use agora_proto::customer::response::Body;
use agora_proto::orders::{Address, BeginOrder};

use crate::keys::{PurchaseKey, UserKey};
use crate::state::CustomerDb;
use crate::tables::order_rows::Status;
use crate::validate;

impl CustomerDb {
    /// The address is stored from the start, so that a finisher can complete the purchase. A retry keeps it.
    pub(super) fn begin_order(&mut self, now: Timestamp, order: BeginOrder) -> Result<Body, Refusal> {
        let begin = order.purchase.unwrap_or_default();
        let id = validate::purchase_id(&begin.purchase_id)?;
        order.ship_to.as_ref().map_or(Ok(()), Address::validate)?;
        let is_new = self.purchases.row(id).is_none();
        let purchase = self.begin_purchase(now, &begin)?;
        if let Some(address) = order.ship_to.filter(|_| is_new) {
            self.orders.addresses.insert(&id, &address.into());
        }
        Ok(purchase)
    }

    /// The address of a completed purchase. One that only waits for the sweep is already hidden.
    pub(super) fn address(&self, buyer_id: u64, id: PurchaseKey) -> Option<Address> {
        self.orders.addresses.get(&id).filter(|_| !self.is_erasable(buyer_id, id)).map(Address::from)
    }

    fn is_erasable(&self, buyer_id: u64, id: PurchaseKey) -> bool {
        if self.accounts.is_open(UserKey::buyer(buyer_id)) {
            return false;
        }
        let count = self.purchases.row(id).map_or(0, |row| row.bought().len());
        self.orders.lines_of(id, count).all(|line| line.status != Status::Paid)
    }

    pub(super) fn erase_address_if_due(&mut self, buyer_id: u64, id: PurchaseKey) {
        if self.is_erasable(buyer_id, id) {
            self.orders.erase_address(id);
        }
    }

    /// Leaves the purchases of a closed account to the sweeps, since there may be any number.
    pub(crate) fn schedule_erasure(&mut self, buyer_id: u64) {
        if self.system.require_orders().is_ok() {
            self.orders.erasures.insert(buyer_id, u64::MAX);
        }
    }

    /// Checks up to `most` purchases of one closed account.
    pub(crate) fn erase_addresses(&mut self, most: usize) {
        let Some((&buyer_id, &below)) = self.orders.erasures.iter().next() else { return };
        let batch: Vec<_> = self.purchases.ids_before(buyer_id, below).take(most).collect();
        for (_, id) in &batch {
            self.erase_address_if_due(buyer_id, *id);
        }
        match batch.last() {
            Some((number, _)) if *number > 1 => drop(self.orders.erasures.insert(buyer_id, *number)),
            _ => drop(self.orders.erasures.remove(&buyer_id)),
        }
    }
}
