//! The cart of a session, and the saved cart of a buyer.

use agora_proto::Cents;
use agora_proto::common::ItemId;
use serde::{Deserialize, Serialize};

use super::text;

/// A session's cart, with current prices and stock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cart {
    /// The lines, ordered by item id.
    pub lines: Vec<CartLine>,
    /// The total at current prices.
    #[serde(with = "text")]
    pub total: Cents,
    /// The version of the saved cart; 0 if the cart was never saved.
    pub saved_version: u64,
}

/// An item in a cart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CartLine {
    /// The item.
    #[serde(with = "text")]
    pub item_id: ItemId,
    /// The item's name.
    pub name: String,
    /// The current unit price.
    #[serde(with = "text")]
    pub price: Cents,
    /// Units in the cart.
    pub quantity: u32,
    /// Units in stock.
    pub available: u64,
}

/// What a buyer agrees to pay for. [`BuyerClient::checkout`](crate::BuyerClient::checkout) checks each part that is set.
///
/// Make it from the [`Cart`] that the buyer saw: `Expected::from(&cart)`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expected {
    /// The total. Another one is refused with `price_changed`.
    pub total: Option<Cents>,
    /// The items and their quantities, in any order. Others are refused with `cart_changed`.
    pub lines: Option<Vec<(ItemId, u32)>>,
    /// The saved cart's version. At most one purchase succeeds with it, and the others get `saved_cart_conflict`.
    pub saved_version: Option<u64>,
}

impl From<&Cart> for Expected {
    fn from(cart: &Cart) -> Self {
        let lines = cart.lines.iter().map(|line| (line.item_id, line.quantity)).collect();
        Expected { total: Some(cart.total), lines: Some(lines), saved_version: Some(cart.saved_version) }
    }
}

/// The result of saving a cart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedCart {
    /// The new version of the saved cart.
    pub saved_version: u64,
}

/// A cart as a frontend sends it.
#[derive(Deserialize)]
pub(crate) struct Quoted<T> {
    pub quote: Option<String>,
    #[serde(flatten)]
    pub cart: T,
}

#[derive(Serialize)]
pub(crate) struct ItemUnits {
    #[serde(with = "text")]
    pub item_id: ItemId,
    pub quantity: u32,
}

#[derive(Serialize)]
pub(crate) struct SaveCart {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_version: Option<u64>,
}

/// A [`Cart`] whose lines have their items' titles and conditions.
#[cfg(feature = "cli")]
#[derive(Serialize, Deserialize)]
pub(crate) struct TitledCart {
    pub lines: Vec<TitledLine>,
    #[serde(with = "text")]
    pub total: Cents,
    pub saved_version: u64,
}

#[cfg(feature = "cli")]
#[derive(Serialize, Deserialize)]
pub(crate) struct TitledLine {
    #[serde(flatten)]
    pub line: CartLine,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub condition: Option<super::Condition>,
}
