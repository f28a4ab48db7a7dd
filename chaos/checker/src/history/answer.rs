//! Responses in a history.

use std::collections::BTreeMap;

use agora_clients::model::{
    Cart, Feedback, Item, Purchase, PurchaseLine, Rating, RegisteredItem, SavedCart, UnitsOnSale,
};
use agora_clients::{Cents, ItemId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::{Action, text};

/// The response to an operation.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Answer {
    /// Success without a body.
    Nothing,
    /// An account was created or logged in to.
    User {
        /// The id.
        user_id: u64,
    },
    /// An item was put on sale.
    Registered(RegisteredItem),
    /// An item's new stock.
    Units(UnitsOnSale),
    /// An item.
    Item(ItemSeen),
    /// Items.
    Items(Vec<ItemSeen>),
    /// A seller's rating.
    Rating(Rating),
    /// A cart.
    Cart(CartSeen),
    /// A cart was saved.
    Saved(SavedCart),
    /// A completed purchase.
    Purchase(PurchaseSeen),
    /// The ids of the newest purchases.
    Purchases(Vec<String>),
    /// The votes on an item.
    Feedback(Feedback),
    /// The response to [`Action::GetKeyword`].
    Keywords(Vec<String>),
    /// The server refused the call.
    Refused {
        /// The error code.
        code: String,
    },
    /// No response arrived.
    None {
        /// The client's error message.
        error: String,
    },
}

/// The checked fields of an item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemSeen {
    /// Its id.
    #[serde(with = "text")]
    pub item_id: ItemId,
    /// Its name.
    pub name: String,
    /// Its price.
    #[serde(with = "text")]
    pub price: Cents,
    /// Its units on sale.
    pub quantity: u64,
    /// Its up votes.
    pub thumbs_up: u64,
    /// Its down votes.
    pub thumbs_down: u64,
}

/// The checked fields of a cart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CartSeen {
    /// Units by item.
    #[serde(serialize_with = "by_item", deserialize_with = "from_items")]
    pub lines: BTreeMap<ItemId, u32>,
    /// The version of the saved cart.
    pub saved_version: u64,
    /// The quoted total, which a history need not record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_cents: Option<u64>,
}

/// The checked fields of a purchase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurchaseSeen {
    /// Its id.
    pub purchase_id: String,
    /// The amount paid.
    #[serde(with = "text")]
    pub total: Cents,
    /// The items bought.
    pub lines: Vec<PurchaseLine>,
}

impl Answer {
    /// Parses a response. The JSON is untagged and ambiguous, so `action` selects the variant.
    pub(super) fn read(action: &Action, json: Value) -> Result<Self, serde_json::Error> {
        use Action::{
            AddItem, AddToCart, AddUnits, ClearCart, CreateBuyer, CreateSeller, DisplayCart, GetItem,
            GetSellerRating, GiveFeedback, ListItems, ListPurchases, LoginBuyer, LoginSeller, LogoutBuyer,
            LogoutSeller, MakePurchase, RemoveFromCart, RemoveItem, SaveCart, SearchItems, SetPrice,
        };
        let text = |field: &str| json.get(field).and_then(Value::as_str).map(str::to_owned);
        if let Some(code) = text("code") {
            return Ok(Answer::Refused { code });
        }
        if let Some(error) = text("error") {
            return Ok(Answer::None { error });
        }
        if json.is_null() {
            return Ok(Answer::Nothing);
        }
        match action {
            CreateSeller | CreateBuyer | LoginSeller | LoginBuyer => {
                let User { user_id } = serde_json::from_value(json)?;
                Ok(Answer::User { user_id })
            }
            AddItem(_) => read(json, Answer::Registered),
            AddUnits(_) => read(json, Answer::Units),
            SetPrice(_) | GetItem => read(json, Answer::Item),
            ListItems | SearchItems { .. } => read(json, Answer::Items),
            GetSellerRating => read(json, Answer::Rating),
            AddToCart(_) | RemoveFromCart(_) | DisplayCart => read(json, Answer::Cart),
            SaveCart(_) => read(json, Answer::Saved),
            MakePurchase(_) => read(json, Answer::Purchase),
            ListPurchases => read(json, Answer::Purchases),
            GiveFeedback(_) => read(json, Answer::Feedback),
            Action::GetKeyword => read(json, Answer::Keywords),
            LogoutSeller
            | LogoutBuyer
            | RemoveItem
            | ClearCart
            | Action::SetKeyword(_)
            | Action::OpenAccount(_)
            | Action::ChangePassword(_)
            | Action::TryPassword(_)
            | Action::DisableAccount
            | Action::EnableAccount(_)
            | Action::CloseAccount => read(json, |()| Answer::Nothing),
        }
    }
}

#[derive(Deserialize)]
struct User {
    user_id: u64,
}

fn read<T: DeserializeOwned>(
    json: Value,
    answer: impl FnOnce(T) -> Answer,
) -> Result<Answer, serde_json::Error> {
    serde_json::from_value(json).map(answer)
}

fn from_items<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<ItemId, u32>, D::Error> {
    let lines = BTreeMap::<String, u32>::deserialize(deserializer)?;
    let line = |(item, quantity): (String, u32)| Some((item.parse().ok()?, quantity));
    let lines: Option<_> = lines.into_iter().map(line).collect();
    lines.ok_or_else(|| serde::de::Error::custom("invalid item id in a cart"))
}

fn by_item<S: serde::Serializer>(lines: &BTreeMap<ItemId, u32>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(lines.iter().map(|(item, quantity)| (item.to_string(), quantity)))
}

impl From<&Item> for ItemSeen {
    fn from(item: &Item) -> Self {
        ItemSeen {
            item_id: item.item_id,
            name: item.name.clone(),
            price: item.price,
            quantity: item.quantity,
            thumbs_up: item.thumbs_up,
            thumbs_down: item.thumbs_down,
        }
    }
}

impl From<&Cart> for CartSeen {
    fn from(cart: &Cart) -> Self {
        let lines = cart.lines.iter().map(|line| (line.item_id, line.quantity)).collect();
        CartSeen { lines, saved_version: cart.saved_version, total_cents: Some(cart.total.0) }
    }
}

impl From<&Purchase> for PurchaseSeen {
    fn from(purchase: &Purchase) -> Self {
        PurchaseSeen {
            purchase_id: purchase.purchase_id.clone(),
            total: purchase.total,
            lines: purchase.lines.clone(),
        }
    }
}
