//! Purchases as buyers and sellers see them, and payment cards.

use std::fmt;

use agora_proto::Cents;
use agora_proto::common::ItemId;
use serde::{Deserialize, Serialize};

use super::{Address, ItemUnits, text};

/// A payment card. `Debug` redacts every field.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct Card {
    /// The cardholder's name.
    pub name: String,
    /// 13 to 19 digits.
    pub number: String,
    /// `MM/YYYY`.
    pub expiry: String,
    /// 3 or 4 digits.
    pub security_code: String,
}

impl fmt::Debug for Card {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Card(…)")
    }
}

#[derive(Serialize)]
pub(crate) struct MakePurchase<'a> {
    pub card: &'a Card,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quote: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_total: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_lines: Option<Vec<ItemUnits>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_saved_version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ship_to: Option<&'a Address>,
}

/// A completed purchase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purchase {
    /// The purchase's id.
    pub purchase_id: String,
    /// The time of purchase (RFC 3339). Present in a [`PurchasePage`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// The items bought.
    pub lines: Vec<PurchaseLine>,
    /// The amount paid.
    #[serde(with = "text")]
    pub total: Cents,
}

/// One item of a purchase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurchaseLine {
    /// The item.
    #[serde(with = "text")]
    pub item_id: ItemId,
    /// The item's name at the time of purchase.
    pub name: String,
    /// The seller's id.
    pub seller_id: u64,
    /// The unit price paid.
    #[serde(with = "text")]
    pub price: Cents,
    /// Units bought.
    pub quantity: u32,
}

/// A [`Purchase`] whose lines have the details that they were bought with.
#[cfg(feature = "cli")]
#[derive(Serialize, Deserialize)]
pub(crate) struct Receipt {
    pub purchase_id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    pub lines: Vec<ReceiptLine>,
    #[serde(with = "text")]
    pub total: Cents,
}

#[cfg(feature = "cli")]
#[derive(Serialize, Deserialize)]
pub(crate) struct ReceiptLine {
    #[serde(flatten)]
    pub line: PurchaseLine,
    #[serde(flatten)]
    pub details: super::ItemDetails,
}

/// A page of purchases, newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurchasePage {
    /// The purchases.
    pub purchases: Vec<Purchase>,
    /// The [cursor](super::Page::cursor) of the next page, or `None` on the last page.
    #[serde(default)]
    pub next_cursor: Option<String>,
    /// Total units that the buyer has bought, across all pages.
    #[serde(default)]
    pub items_purchased: u64,
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_redacts_the_card() {
        let card = Card {
            name: "Ada Example".into(),
            number: "4111111111111111".into(),
            expiry: "12/2031".into(),
            security_code: "737".into(),
        };
        assert_eq!(format!("{card:?}"), "Card(…)");
    }
}
