//! The item row and its key.

use agora_machine::{HasDelta, Serial};
use agora_proto::common::ItemId;
use agora_proto::v1::product as proto;
use serde::{Deserialize, Serialize};
use smallstr::SmallString;

use crate::rows::keywords::Keywords;

/// Ordered like item ids. Packed, since several indexes hold one for each item.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(C, packed(4))]
pub struct ItemKey {
    pub category: u32,
    pub number: u64,
}

impl ItemKey {
    pub const MIN: ItemKey = ItemKey { category: 0, number: 0 };
    pub const MAX: ItemKey = ItemKey { category: u32::MAX, number: u64::MAX };
}

impl Serial for ItemKey {
    fn serial(self) -> u128 {
        u128::from(self.category) << u64::BITS | u128::from(self.number)
    }

    fn of_serial(serial: u128) -> Self {
        ItemKey { category: (serial >> u64::BITS) as u32, number: serial as u64 }
    }
}

impl From<ItemId> for ItemKey {
    fn from(id: ItemId) -> Self {
        ItemKey { category: id.category, number: id.number }
    }
}

impl From<ItemKey> for ItemId {
    fn from(key: ItemKey) -> Self {
        ItemId { category: key.category, number: key.number }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Condition {
    New,
    Used,
}

impl From<Condition> for proto::Condition {
    fn from(condition: Condition) -> Self {
        match condition {
            Condition::New => proto::Condition::New,
            Condition::Used => proto::Condition::Used,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Listing {
    /// Visible by id, even when out of stock.
    Offered,
    /// Removed by its seller. The row stays until no units are reserved and its votes are swept.
    Removed,
    /// Still its seller's, but hidden from buyers while the seller is disabled.
    Suspended,
}

/// An item row. Typical strings are inline, which avoids cache misses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    pub seller: u64,
    pub name: SmallString<[u8; 32]>,
    pub keywords: Keywords,
    pub condition: Condition,
    pub listing: Listing,
    pub price_cents: u64,
    /// Units on sale.
    pub quantity: u64,
    /// Units that reservations hold.
    pub reserved: u64,
    pub thumbs_up: u64,
    pub thumbs_down: u64,
    /// The creation number: a sequence over all categories, from 1. It orders search results.
    pub created: u64,
}

impl HasDelta for Item {
    type Delta = (Listing, [u64; 5]);

    fn delta(&self) -> Self::Delta {
        // Exhaustive, so that a new field forces a decision on whether deltas carry it.
        let Item {
            seller: _,
            name: _,
            keywords: _,
            condition: _,
            created: _,
            listing,
            price_cents,
            quantity,
            reserved,
            thumbs_up,
            thumbs_down,
        } = *self;
        (listing, [price_cents, quantity, reserved, thumbs_up, thumbs_down])
    }

    fn apply_delta(&mut self, delta: Self::Delta) {
        (self.listing, [self.price_cents, self.quantity, self.reserved, self.thumbs_up, self.thumbs_down]) =
            delta;
    }
}

impl Item {
    pub fn to_proto(&self, key: ItemKey) -> proto::Item {
        proto::Item {
            id: Some(key.into()),
            seller_id: self.seller,
            name: self.name.as_str().into(),
            keywords: self.keywords.iter().map(str::to_owned).collect(),
            condition: proto::Condition::from(self.condition).into(),
            price_cents: self.price_cents,
            quantity: self.quantity,
            thumbs_up: self.thumbs_up,
            thumbs_down: self.thumbs_down,
        }
    }

    pub fn is_offered(&self) -> bool {
        self.listing != Listing::Removed
    }

    pub(crate) fn is_shown(&self) -> bool {
        self.listing == Listing::Offered
    }

    pub(crate) fn is_searchable(&self) -> bool {
        self.is_shown() && self.quantity > 0
    }
}
