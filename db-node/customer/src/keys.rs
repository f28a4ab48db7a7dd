//! Newtypes for table keys.

use agora_proto::common;
use agora_proto::v1::customer::Purchase;
use serde::{Deserialize, Serialize};

/// Part of the disk format: only append variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Role {
    Buyer,
    Seller,
}

impl From<Role> for common::Role {
    fn from(role: Role) -> Self {
        match role {
            Role::Buyer => common::Role::Buyer,
            Role::Seller => common::Role::Seller,
        }
    }
}

/// An account. Ids count per role, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct UserKey {
    pub role: Role,
    pub id: u64,
}

impl UserKey {
    pub(crate) fn buyer(id: u64) -> Self {
        UserKey { role: Role::Buyer, id }
    }

    pub(crate) fn seller(id: u64) -> Self {
        UserKey { role: Role::Seller, id }
    }
}

/// SHA-256 of a session's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct TokenHash(pub [u8; 32]);

/// An item of the product database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct ItemKey {
    pub category: u32,
    pub number: u64,
}

impl From<ItemKey> for common::ItemId {
    fn from(item: ItemKey) -> Self {
        common::ItemId { category: item.category, number: item.number }
    }
}

/// A purchase id, chosen by the frontend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct PurchaseKey(pub [u8; 16]);

impl PurchaseKey {
    /// The key of a purchase that was read from the tables.
    pub(crate) fn of(purchase: &Purchase) -> Self {
        PurchaseKey(purchase.purchase_id[..].try_into().unwrap_or_default())
    }
}

/// A line of a completed purchase, by its position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LineKey {
    pub purchase: PurchaseKey,
    pub line: u8,
}

/// The id of a claim on unfinished purchases, chosen by the frontend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct ClaimKey(pub [u8; 16]);

impl From<PurchaseKey> for ClaimKey {
    fn from(id: PurchaseKey) -> Self {
        ClaimKey(id.0)
    }
}

impl From<LineKey> for ClaimKey {
    fn from(key: LineKey) -> Self {
        key.purchase.into()
    }
}

/// A line of a completed purchase, in the order of its seller's sales.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SaleKey {
    pub seller: u64,
    pub time: u64,
    /// Seven bytes of the purchase id, which is a hash, and the line's number. With `time` it fits a cursor.
    pub tiebreak: u64,
    pub purchase: PurchaseKey,
}

impl SaleKey {
    pub(crate) fn new(seller: u64, time: u64, purchase: PurchaseKey, line: u8) -> Self {
        let tiebreak = (u128::from_be_bytes(purchase.0) as u64) << 8 | u64::from(line);
        SaleKey { seller, time, tiebreak, purchase }
    }

    /// The bounds of a seller's sales before a position.
    pub(crate) fn before(seller: u64, (time, tiebreak): (u64, u64)) -> (SaleKey, SaleKey) {
        let first = SaleKey { seller, time: 0, tiebreak: 0, purchase: PurchaseKey::default() };
        (first, SaleKey { time, tiebreak, ..first })
    }

    pub(crate) fn line(&self) -> LineKey {
        LineKey { purchase: self.purchase, line: self.tiebreak as u8 }
    }
}
