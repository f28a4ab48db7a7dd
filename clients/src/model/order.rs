//! Orders: purchases and sales with their delivery address and the status of each line.

use std::fmt;

use agora_proto::Cents;
use serde::{Deserialize, Serialize};

use super::{ItemDetails, PurchaseLine, Sale, text};

/// A delivery address. `Debug` redacts every field.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Address {
    /// The recipient.
    pub name: String,
    /// The street and number. It may have several lines.
    pub street: String,
    /// The city.
    pub city: String,
    /// Empty where there are no postal codes.
    pub postal_code: String,
    /// The state or province, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// The country.
    pub country: String,
    /// A phone number or email address for the carrier, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub contact: String,
}

impl Address {
    /// Creates an address without a region or a contact.
    pub fn new(
        name: impl Into<String>,
        street: impl Into<String>,
        city: impl Into<String>,
        postal_code: impl Into<String>,
        country: impl Into<String>,
    ) -> Self {
        Address {
            name: name.into(),
            street: street.into(),
            city: city.into(),
            postal_code: postal_code.into(),
            country: country.into(),
            ..Address::default()
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Address(…)")
    }
}

/// The status of a line of an order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum LineStatus {
    /// Still to be shipped.
    #[default]
    Paid,
    /// Shipped by the seller.
    Shipped,
    /// Cancelled by the buyer before it was shipped.
    Cancelled,
    /// Refunded by the seller.
    Refunded,
}

impl LineStatus {
    /// The name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            LineStatus::Paid => "paid",
            LineStatus::Shipped => "shipped",
            LineStatus::Cancelled => "cancelled",
            LineStatus::Refunded => "refunded",
        }
    }
}

// Not derived, which would add the variants' doc comments to the help.
#[cfg(feature = "cli")]
impl clap::ValueEnum for LineStatus {
    fn value_variants<'a>() -> &'a [Self] {
        &[LineStatus::Paid, LineStatus::Shipped, LineStatus::Cancelled, LineStatus::Refunded]
    }

    fn to_possible_value(&self) -> Option<clap::builder::PossibleValue> {
        Some(self.as_str().into())
    }
}

/// What has happened to a line since it was bought.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LineState {
    /// The status.
    pub status: LineStatus,
    /// The seller's tracking note.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracking: Option<String>,
    /// The line is cancelled or refunded, but the money is not back yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refund_pending: bool,
}

/// Whether a refund puts the units back on sale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Restock {
    /// They go back on sale, and no longer count as sold.
    Yes,
    /// They stay sold.
    No,
}

/// A purchase, as its buyer sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Order {
    /// The purchase's id.
    pub purchase_id: String,
    /// The time of purchase (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// The items bought.
    pub lines: Vec<OrderLine>,
    /// The amount paid, before any refund.
    #[serde(with = "text")]
    pub total: Cents,
    /// The amount paid back, without [pending refunds](LineState::refund_pending).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(serialize_with = "text::serialize_some", deserialize_with = "text::deserialize_some")]
    pub refunded: Option<Cents>,
    /// The delivery address, if the buyer gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ship_to: Option<Address>,
}

/// One item of an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OrderLine {
    /// What was bought.
    #[serde(flatten)]
    pub line: PurchaseLine,
    /// What has happened since.
    #[serde(flatten)]
    pub state: LineState,
    /// The SKU, title and picture that the item was bought with. Purchases from before they were recorded have none.
    #[serde(flatten)]
    pub details: ItemDetails,
}

/// A page of orders, newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OrderPage {
    /// The orders.
    #[serde(rename = "purchases")]
    pub orders: Vec<Order>,
    /// The [cursor](super::Page::cursor) of the next page, or `None` on the last page.
    #[serde(default)]
    pub next_cursor: Option<String>,
    /// Total units that the buyer has bought, less those that went back on sale.
    #[serde(default)]
    pub items_purchased: u64,
}

/// One line of an order, as its seller sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DetailedSale {
    /// What was sold, and to whom.
    #[serde(flatten)]
    pub sale: Sale,
    /// What has happened since.
    #[serde(flatten)]
    pub state: LineState,
    /// The SKU, title and picture that the item was bought with. Sales from before they were recorded have the
    /// item's current ones, while it is listed.
    #[serde(flatten)]
    pub details: ItemDetails,
    /// The delivery address, if the buyer gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ship_to: Option<Address>,
}

/// A page of sales with their status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DetailedSalePage {
    /// Newest first.
    pub sales: Vec<DetailedSale>,
    /// The [cursor](super::Page::cursor) of the next page, or `None` on the last page.
    #[serde(default)]
    pub next_cursor: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct LineChanged {
    pub status: LineStatus,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_redacts_the_address() {
        assert_eq!(format!("{:?}", Address::new("Ada", "1 Main St", "Leeds", "LS1", "UK")), "Address(…)");
    }

    #[test]
    fn a_line_without_a_status_is_paid() {
        let json = r#"{"purchases":[{"purchase_id":"p","at":"now","total":"2.00",
            "lines":[{"item_id":"3-17","name":"Lamp","seller_id":4,"price":"1.00","quantity":2}]}]}"#;
        let order = serde_json::from_str::<OrderPage>(json).unwrap().orders.remove(0);
        assert_eq!((order.lines[0].state.status, order.ship_to), (LineStatus::Paid, None));
    }
}
