//! Requests in a history.

use agora_clients::model::Vote;
use agora_clients::{Cents, ItemId};
use serde::{Deserialize, Serialize};

use super::text;

/// The page size of [`Action::ListItems`].
pub const LISTED_MAX: u32 = 100;

/// An operation and its argument. Its object, such as an item or a cart, is the event's key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", content = "arg", rename_all = "snake_case")]
#[allow(missing_docs, reason = "each is the call of that name")]
pub enum Action {
    CreateSeller,
    CreateBuyer,
    LoginSeller,
    LoginBuyer,
    LogoutSeller,
    LogoutBuyer,
    AddItem(Offer),
    #[serde(with = "text")]
    SetPrice(Cents),
    AddUnits(i64),
    RemoveItem,
    /// Lists the seller's first [`LISTED_MAX`] items, by id.
    ListItems,
    GetSellerRating,
    SearchItems {
        category: Option<u32>,
        keywords: Vec<String>,
    },
    GetItem,
    AddToCart(Units),
    RemoveFromCart(Units),
    DisplayCart,
    /// Carries the expected version of the saved cart, if any.
    SaveCart(Option<u64>),
    ClearCart,
    /// Carries the cart's contents, or nothing if they are unknown.
    MakePurchase(Vec<Units>),
    GiveFeedback(Vote),
    ListPurchases,
    /// A write of text to the object that the key names: an item's only keyword (`keywords:`), its details
    /// (`details:`), or [the status of an order's line](super::LineChange) (`line:`).
    SetKeyword(String),
    /// A read of such an object.
    GetKeyword,
    /// Creates a short-lived account with this password.
    OpenAccount(String),
    ChangePassword(String),
    /// A login whose password may be wrong on purpose.
    TryPassword(String),
    CloseAccount,
    DisableAccount,
    /// Carries the password that becomes valid again.
    EnableAccount(String),
}

/// An item registration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The name. Unique in the run, except in registrations meant to merge.
    pub name: String,
    /// The category.
    pub category: u32,
    /// The first price.
    #[serde(with = "text")]
    pub price: Cents,
    /// The units put on sale.
    pub quantity: u64,
}

/// A quantity of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Units {
    /// The item.
    #[serde(with = "text")]
    pub item_id: ItemId,
    /// The number of units.
    pub quantity: u32,
}

impl Action {
    /// Whether this is a write.
    #[must_use]
    pub fn is_change(&self) -> bool {
        use Action::{DisplayCart, GetItem, GetSellerRating, ListItems, ListPurchases, SearchItems};
        !matches!(
            self,
            ListItems
                | GetSellerRating
                | SearchItems { .. }
                | GetItem
                | DisplayCart
                | ListPurchases
                | Action::GetKeyword
        )
    }
}
