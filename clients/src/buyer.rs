//! Everything that a buyer can ask for.

use agora_proto::Purpose;
use reqwest::Method;

use crate::client::{Client, Role};
use crate::error::Error;
use crate::model::{
    AddToCart, Card, Cart, Feedback, GiveFeedback, Item, ItemPage, MakePurchase, Page, Purchase,
    PurchasePage, SaveCart, SavedCart, Search, TextSearch, Vote,
};
use crate::transport::{Pace, Request};
use crate::{Cents, ItemId};

/// The role of those who buy.
#[derive(Clone, Copy, Debug)]
pub enum Buyer {}

/// A buyer at the marketplace. Clones share the session.
pub type BuyerClient = Client<Buyer>;

impl Role for Buyer {
    const PEOPLE: &'static str = "buyers";

    fn id(buyer: Option<u64>, _seller: Option<u64>) -> Option<u64> {
        buyer
    }
}

impl Client<Buyer> {
    /// Items on sale, by category and keywords.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn search(&self, search: &Search) -> Result<ItemPage, Error> {
        self.read(Request::get("/items", search.query())).await
    }

    /// Items on sale, by text, price and condition.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn search_text(&self, search: &TextSearch) -> Result<ItemPage, Error> {
        self.read(Request::get("/items", search.query())).await
    }

    /// One item.
    ///
    /// # Errors
    /// `item_not_found`, or see [`Error`].
    pub async fn item(&self, item: ItemId) -> Result<Item, Error> {
        self.read(Request::get(format!("/items/{item}"), Vec::new())).await
    }

    /// The session's cart, at the prices and stock of now.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cart(&self) -> Result<Cart, Error> {
        self.read(Request::get("/cart", Vec::new())).await
    }

    /// Puts units into the cart.
    ///
    /// # Errors
    /// `item_not_found`, `insufficient_stock`, or see [`Error`].
    pub async fn add_to_cart(&self, item: ItemId, quantity: u32) -> Result<Cart, Error> {
        let body = AddToCart { item_id: item, quantity };
        self.change(Request::change(Method::POST, "/cart/items").json(&body)?).await
    }

    /// Takes units out of the cart; without a quantity, the whole line.
    ///
    /// # Errors
    /// `not_in_cart`, or see [`Error`].
    pub async fn remove_from_cart(&self, item: ItemId, quantity: Option<u32>) -> Result<Cart, Error> {
        let mut request = Request::change(Method::DELETE, format!("/cart/items/{item}"));
        request.query = quantity.map(|quantity| ("quantity", quantity.to_string())).into_iter().collect();
        self.change(request).await
    }

    /// Saves the cart for later sessions. With a version, only if the saved cart still has it; without, if it still has
    /// the one that this session last saw.
    ///
    /// # Errors
    /// `saved_cart_conflict`, or see [`Error`].
    pub async fn save_cart(&self, expected_version: Option<u64>) -> Result<SavedCart, Error> {
        let body = SaveCart { expected_version };
        self.change(Request::change(Method::PUT, "/saved-cart").json(&body)?).await
    }

    /// Empties the cart and the saved cart.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn clear_cart(&self) -> Result<(), Error> {
        self.change_answer(Request::change(Method::DELETE, "/cart")).await.map(drop)
    }

    /// Buys all that is in the cart, or nothing.
    ///
    /// # Errors
    /// `payment_declined`, `cart_empty`, `insufficient_stock`, or see [`Error`].
    pub async fn purchase(&self, card: &Card) -> Result<Purchase, Error> {
        self.purchase_for(card, None).await
    }

    /// The same, but only if all of it costs this, as [`cart`](Self::cart) has told it. It belongs to the request: a repeat
    /// with the same key gives the same total.
    ///
    /// # Errors
    /// `price_changed`, or as [`purchase`](Self::purchase).
    pub async fn purchase_for(&self, card: &Card, expected_total: Option<Cents>) -> Result<Purchase, Error> {
        let request = Request { pace: Pace::Purchase, ..Request::change(Method::POST, "/purchases") };
        let expected_total = expected_total.map(|total| total.to_string());
        self.change(request.json(&MakePurchase { card, expected_total })?).await
    }

    /// What this buyer has bought, newest first.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn purchases(&self, page: &Page) -> Result<PurchasePage, Error> {
        self.read(Request::get("/purchases", page.query())).await
    }

    /// Gives a vote on an item; it replaces an earlier one.
    ///
    /// # Errors
    /// `item_not_found`, or see [`Error`].
    pub async fn give_feedback(&self, item: ItemId, vote: Vote) -> Result<Feedback, Error> {
        let request =
            Request::change(Method::PUT, format!("/items/{item}/feedback")).json(&GiveFeedback { vote })?;
        self.change(request.meant_as(Purpose::Feedback)).await
    }
}
