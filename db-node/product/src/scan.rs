//! Full scans of a snapshot, for audit and export.

use agora_machine::Order;
use agora_proto::common::ItemId;
use agora_proto::v1::product as proto;

use crate::rows::details::View;
use crate::rows::reservation::PurchaseId;
use crate::state::ProductDb;

impl ProductDb {
    /// All items that were not removed, by id.
    pub fn scan_items(&self) -> impl Iterator<Item = proto::Item> + '_ {
        self.items.iter().filter(|(_, item)| item.is_offered()).map(|(key, item)| item.to_proto(key))
    }

    /// The same items, with their details and category names.
    pub fn scan_item_details(&self) -> impl Iterator<Item = proto::DescribedItem> + '_ {
        let offered = self.items.iter().filter(|(_, item)| item.is_offered());
        offered.map(|(key, item)| self.with_details(key, item, View::Full))
    }

    /// All reservations on record, in any state, by purchase id.
    pub fn scan_reservations(&self) -> impl Iterator<Item = proto::Reservation> + '_ {
        self.reservations.scan().map(|(id, reservation)| reservation.to_proto(id))
    }

    /// The reservation of this purchase, in any state.
    pub fn find_reservation(&self, id: [u8; 16]) -> Option<proto::Reservation> {
        Some(self.reservations.get(PurchaseId(id))?.to_proto(PurchaseId(id)))
    }

    /// All cancelled and refunded lines, by purchase id and item.
    pub fn scan_returns(&self) -> impl Iterator<Item = proto::ReturnLine> + '_ {
        self.returns.range(.., Order::Ascending).map(|(line, returned)| returned.to_proto(line))
    }

    /// The return of this line, if it was cancelled or refunded.
    pub fn find_return(&self, purchase_id: [u8; 16], item: ItemId) -> Option<proto::ReturnLine> {
        let line = (PurchaseId(purchase_id), item.into());
        Some(self.returns.get(&line)?.to_proto(line))
    }

    /// The id and the units sold of each seller with a sale or a vote.
    pub fn scan_units_sold(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.sellers.iter().map(|(seller, rating)| (*seller, rating.items_sold))
    }

    /// The running totals over all units.
    pub fn totals(&self) -> proto::Totals {
        self.books().to_proto()
    }
}
