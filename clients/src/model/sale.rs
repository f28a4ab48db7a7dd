//! A seller's sales history.

use agora_proto::Cents;
use agora_proto::common::ItemId;
use serde::{Deserialize, Serialize};

use super::text;

/// One line of a purchase, as its seller sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sale {
    /// The purchase.
    pub purchase_id: String,
    /// The time of purchase (RFC 3339).
    pub at: String,
    /// The item.
    #[serde(with = "text")]
    pub item_id: ItemId,
    /// Its name at that time.
    pub name: String,
    /// Its unit price at that time.
    #[serde(with = "text")]
    pub price: Cents,
    /// Units sold.
    pub quantity: u32,
    /// The buyer.
    pub buyer_id: u64,
    /// The buyer's display name.
    pub buyer_name: String,
}

/// A page of sales.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SalePage {
    /// Newest first.
    pub sales: Vec<Sale>,
    /// The [cursor](super::Page::cursor) of the next page, or `None` on the last page.
    pub next_cursor: Option<String>,
}
