//! Delivery addresses. A closed account keeps one only while its purchase has a line that a seller can still ship.

use agora_machine::{IDENTITY, Timestamp};
use agora_proto::common::Refusal;
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{Address, BeginOrder};

use crate::keys::{PurchaseKey, Role, SaleKey, UserKey};
use crate::state::CustomerDb;
use crate::tables::order_rows::Status;
use crate::validate;

impl CustomerDb {
    /// The address is stored from the start, so that a finisher can complete the purchase. A retry keeps it.
    pub(crate) fn begin_order(&mut self, now: Timestamp, order: BeginOrder) -> Result<Body, Refusal> {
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
        let is_needed = || self.accounts.is_open(UserKey::buyer(buyer_id)) || !self.is_erasable(id);
        self.orders.addresses.get(&id).filter(|_| is_needed()).map(Address::from)
    }

    fn is_erasable(&self, id: PurchaseKey) -> bool {
        let row = self.purchases.row(id).filter(|row| !self.accounts.is_open(UserKey::buyer(row.buyer_id)));
        row.is_some_and(|row| {
            let mut lines = row.bought().iter().zip(self.orders.lines_of(id, row.bought().len()));
            !lines.any(|(line, state)| {
                state.status == Status::Paid && self.accounts.is_open(UserKey::seller(line.seller_id))
            })
        })
    }

    pub(super) fn erase_address_if_due(&mut self, id: PurchaseKey) {
        if self.is_erasable(id) {
            self.orders.erase_address(id);
        }
    }

    /// The sweeps of closed accounts miss a purchase that was still in flight.
    pub(crate) fn erase_address_of_late_purchase(&mut self, buyer_id: u64, id: PurchaseKey) {
        if self.system.cluster().version >= IDENTITY && !self.accounts.is_open(UserKey::buyer(buyer_id)) {
            self.erase_address_if_due(id);
        }
    }

    /// Leaves the purchases or sales of a closed account to the sweeps, since there may be any number.
    pub(crate) fn schedule_erasure(&mut self, user: UserKey) {
        if self.system.cluster().version >= agora_machine::ORDERS {
            self.orders.erasures.insert(user, (u64::MAX, 0));
        }
    }

    /// Checks up to `most` purchases or paid sales of one closed account.
    pub(crate) fn erase_addresses(&mut self, most: usize) {
        let Some((&user, &below)) = self.orders.erasures.iter().next() else { return };
        let batch: Vec<_> = if user.role == Role::Buyer {
            self.purchases
                .ids_before(user.id, below.0)
                .take(most)
                .map(|(number, id)| ((number, 0), id))
                .collect()
        } else {
            let paid =
                self.orders.sales(&self.purchases, Status::Paid, SaleKey::before(user.id, below), most);
            paid.into_iter().map(|sale| ((sale.time, sale.tiebreak), sale.purchase)).collect()
        };
        batch.iter().for_each(|(_, id)| self.erase_address_if_due(*id));
        match batch.last().filter(|_| batch.len() == most) {
            Some((position, _)) => drop(self.orders.erasures.insert(user, *position)),
            None => drop(self.orders.erasures.remove(&user)),
        }
    }
}
