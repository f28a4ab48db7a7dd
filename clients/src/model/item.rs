//! Items on sale.

use agora_catalog::{Condition, NewItem};
use agora_proto::Cents;
use agora_proto::common::ItemId;
use serde::{Deserialize, Serialize};

use super::text;

/// Changes to an item. A field that is `None` is left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ItemEdit {
    /// At most 32 characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Replaces all keywords.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keywords: Option<Vec<String>>,
    /// New or used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub condition: Option<Condition>,
    /// The unit price.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "text::serialize_some")]
    pub price: Option<Cents>,
}

/// A listed item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The item's id.
    #[serde(with = "text")]
    pub item_id: ItemId,
    /// The seller's id.
    pub seller_id: u64,
    /// The item's name.
    pub name: String,
    /// The category, fixed at registration.
    pub category: u32,
    /// Search keywords.
    pub keywords: Vec<String>,
    /// New or used.
    pub condition: Condition,
    /// The unit price.
    #[serde(with = "text")]
    pub price: Cents,
    /// Units on sale.
    pub quantity: u64,
    /// The number of up votes.
    pub thumbs_up: u64,
    /// The number of down votes.
    pub thumbs_down: u64,
}

/// A page of items.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemPage {
    /// The items on this page.
    pub items: Vec<Item>,
    /// The [cursor](super::Page::cursor) of the next page, or `None` on the last page.
    #[serde(default)]
    pub next_cursor: Option<String>,
}

impl From<Item> for NewItem {
    fn from(Item { name, category, keywords, condition, price, quantity, .. }: Item) -> Self {
        NewItem { name, category, keywords, condition, price, quantity }
    }
}

/// The result of registering an item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredItem {
    /// The item's id.
    #[serde(with = "text")]
    pub item_id: ItemId,
    /// Units in stock after the call.
    pub quantity: u64,
    /// Whether the units were added to an identical item of this seller.
    #[serde(default)]
    pub merged: bool,
}

/// An item's stock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitsOnSale {
    /// The item.
    #[serde(with = "text")]
    pub item_id: ItemId,
    /// Units in stock after the call.
    pub quantity: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prices_and_ids_are_strings_on_the_wire() {
        let json = r#"{"item_id":"3-17","seller_id":4,"name":"Lamp","category":3,"keywords":["desk"],"condition":"used",
            "price":"12.30","quantity":5,"thumbs_up":0,"thumbs_down":1}"#;
        let item: Item = serde_json::from_str(json).unwrap();
        assert_eq!((item.item_id, item.price), (ItemId { category: 3, number: 17 }, Cents(1230)));
        let again = serde_json::to_value(&item).unwrap();
        assert_eq!((again["item_id"].as_str(), again["price"].as_str()), (Some("3-17"), Some("12.30")));
    }

    #[test]
    fn malformed_ids_and_quantities_are_rejected() {
        let json = r#"{"item_id":"3-17","quantity":1}"#;
        assert!(serde_json::from_str::<UnitsOnSale>(json).is_ok());
        assert!(serde_json::from_str::<UnitsOnSale>(&json.replace("3-17", "3")).is_err());
        assert!(
            serde_json::from_str::<UnitsOnSale>(&json.replace("\"quantity\":1", "\"quantity\":-1")).is_err()
        );
    }
}
