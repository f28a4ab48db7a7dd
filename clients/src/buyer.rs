//! The buyer API.

use agora_proto::common::ItemId;
use agora_proto::{Cents, Purpose};
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::client::{Client, Role};
use crate::error::Error;
use crate::model::{
    Address, Card, Cart, DetailedItem, DetailedItemPage, Expected, Feedback, Item, ItemPage, ItemUnits,
    LineChanged, LineStatus, MakePurchase, OrderPage, Page, Purchase, PurchasePage, Quoted, SaveCart,
    SavedCart, Search, Sort, TextSearch, Vote,
};
use crate::transport::{Request, purchase_segment};

/// The buyer [`Role`].
#[derive(Clone, Copy, Debug)]
pub enum Buyer {}

/// A [`Client`] for buyer frontends.
pub type BuyerClient = Client<Buyer>;

impl Role for Buyer {
    const PEOPLE: &'static str = "buyers";

    fn id(buyer: Option<u64>, _seller: Option<u64>) -> Option<u64> {
        buyer
    }
}

impl Client<Buyer> {
    /// Searches items on sale by category and keywords.
    pub async fn search(&self, search: &Search) -> Result<ItemPage, Error> {
        self.read(Request::get("/items", search.query())).await
    }

    /// Searches items on sale by text, price and condition.
    pub async fn search_text(&self, search: &TextSearch) -> Result<ItemPage, Error> {
        self.read(Request::get("/items", search.query())).await
    }

    /// Like [`search_text`](Self::search_text), in the given order and with the items' details.
    pub async fn search_detailed(&self, search: &TextSearch, sort: Sort) -> Result<DetailedItemPage, Error> {
        self.read(Request::get("/items", search.query().into_iter().chain(sort.query()).collect())).await
    }

    /// Returns one item.
    ///
    /// # Errors
    /// `item_not_found`.
    pub async fn item(&self, item: ItemId) -> Result<Item, Error> {
        self.read(Request::get(format!("/items/{item}"), Vec::new())).await
    }

    /// Like [`item`](Self::item), with the item's details.
    pub async fn detailed_item(&self, item: ItemId) -> Result<DetailedItem, Error> {
        self.read(Request::get(format!("/items/{item}"), Vec::new())).await
    }

    /// Returns the session's cart, with current prices and stock.
    pub async fn cart(&self) -> Result<Cart, Error> {
        self.cart_as().await
    }

    pub(crate) async fn cart_as<T: DeserializeOwned>(&self) -> Result<T, Error> {
        self.read(Request::get("/cart", Vec::new())).await.map(|cart| self.saw(cart))
    }

    /// Remembers the cart's quote for the purchase.
    fn saw<T>(&self, Quoted { quote, cart }: Quoted<T>) -> T {
        *self.quote.lock() = quote.and_then(|quote| quote.parse().ok());
        cart
    }

    /// This session itself has changed the saved cart.
    fn rebase_quote(&self, saved_version: u64) {
        if let Some(quote) = self.quote.lock().as_mut() {
            quote.saved_version = saved_version;
        }
    }

    /// Adds units to the cart, without reserving them.
    ///
    /// # Errors
    /// `item_not_found`, `insufficient_stock`.
    pub async fn add_to_cart(&self, item: ItemId, quantity: u32) -> Result<Cart, Error> {
        self.add_to_cart_as(item, quantity).await
    }

    pub(crate) async fn add_to_cart_as<T: DeserializeOwned>(
        &self,
        item: ItemId,
        quantity: u32,
    ) -> Result<T, Error> {
        let body = ItemUnits { item_id: item, quantity };
        self.write(Request::write(Method::POST, "/cart/items").json(&body)?).await.map(|cart| self.saw(cart))
    }

    /// Removes units from the cart, or the whole line if `quantity` is `None`.
    ///
    /// # Errors
    /// `not_in_cart`.
    pub async fn remove_from_cart(&self, item: ItemId, quantity: Option<u32>) -> Result<Cart, Error> {
        self.remove_from_cart_as(item, quantity).await
    }

    pub(crate) async fn remove_from_cart_as<T: DeserializeOwned>(
        &self,
        item: ItemId,
        quantity: Option<u32>,
    ) -> Result<T, Error> {
        let mut request = Request::write(Method::DELETE, format!("/cart/items/{item}"));
        request.query = quantity.map(|quantity| ("quantity", quantity.to_string())).into_iter().collect();
        self.write(request).await.map(|cart| self.saw(cart))
    }

    /// Saves the cart for later sessions, provided that the saved cart is still at `expected_version`. `None`
    /// stands for the version that this session last saw.
    ///
    /// # Errors
    /// `saved_cart_conflict`.
    pub async fn save_cart(&self, expected_version: Option<u64>) -> Result<SavedCart, Error> {
        let body = SaveCart { expected_version };
        let saved: SavedCart = self.write(Request::write(Method::PUT, "/saved-cart").json(&body)?).await?;
        self.rebase_quote(saved.saved_version);
        Ok(saved)
    }

    /// Empties the cart and the saved cart.
    pub async fn clear_cart(&self) -> Result<(), Error> {
        self.write_raw(Request::write(Method::DELETE, "/cart")).await.map(|_| self.rebase_quote(0))
    }

    /// Buys the cart as this client last returned it, or as it is if the client has returned none since the login.
    /// Either every line is bought or none is.
    ///
    /// # Errors
    /// `payment_declined`, `cart_empty`, `insufficient_stock`. After `price_changed`, show the [`cart`](Self::cart)
    /// again. After `saved_cart_conflict`, another session may have bought it: log in again, or keep this cart with
    /// [`save_cart`](Self::save_cart).
    pub async fn purchase(&self, card: &Card) -> Result<Purchase, Error> {
        self.purchase_for(card, None).await
    }

    /// Like [`purchase`](Self::purchase), but fails unless the cart costs `expected_total`.
    ///
    /// Pass the [`Cart::total`] that the buyer saw. A retry with the same idempotency key must pass the same
    /// total.
    ///
    /// # Errors
    /// Those of [`purchase`](Self::purchase).
    pub async fn purchase_for(&self, card: &Card, expected_total: Option<Cents>) -> Result<Purchase, Error> {
        self.place_order(card, None, expected_total).await
    }

    /// Like [`purchase_for`](Self::purchase_for), with a delivery address that only this buyer and the order's
    /// sellers see. A retry with the same idempotency key must pass the same address.
    ///
    /// # Errors
    /// `invalid_field`, and those of [`purchase_for`](Self::purchase_for).
    pub async fn place_order(
        &self,
        card: &Card,
        ship_to: Option<&Address>,
        expected_total: Option<Cents>,
    ) -> Result<Purchase, Error> {
        self.checkout(card, ship_to, &Expected { total: expected_total, ..Expected::default() }).await
    }

    /// Like [`place_order`](Self::place_order), but also checks what `expected` names. Its saved version replaces the one
    /// that this client remembers. A retry with the same idempotency key must expect the same.
    ///
    /// # Errors
    /// `cart_changed`, and those of [`place_order`](Self::place_order).
    pub async fn checkout(
        &self,
        card: &Card,
        ship_to: Option<&Address>,
        expected: &Expected,
    ) -> Result<Purchase, Error> {
        self.checkout_as(card, ship_to, expected).await
    }

    pub(crate) async fn checkout_as<T: DeserializeOwned>(
        &self,
        card: &Card,
        ship_to: Option<&Address>,
        expected: &Expected,
    ) -> Result<T, Error> {
        let units = |&(item_id, quantity): &(ItemId, u32)| ItemUnits { item_id, quantity };
        let body = MakePurchase {
            card,
            quote: self.quote.lock().map(|quote| quote.to_string()),
            expected_total: expected.total.map(|total| total.to_string()),
            expected_lines: expected.lines.as_ref().map(|lines| lines.iter().map(units).collect()),
            expected_saved_version: expected.saved_version,
            ship_to,
        };
        self.write(Request::payment("/purchases").json(&body)?).await.inspect(|_| self.rebase_quote(0))
    }

    /// Lists this buyer's purchases, newest first.
    pub async fn purchases(&self, page: &Page) -> Result<PurchasePage, Error> {
        self.read(Request::get("/purchases", page.query())).await
    }

    /// Like [`purchases`](Self::purchases), with addresses, refunds, and each line's status and details.
    pub async fn orders(&self, page: &Page) -> Result<OrderPage, Error> {
        self.read(Request::get("/purchases", page.query())).await
    }

    /// Cancels a paid line, and returns its new status. The units go back on sale at once; the money may
    /// [follow later](crate::model::LineState::refund_pending).
    ///
    /// # Errors
    /// `purchase_not_found`, `status_conflict`.
    pub async fn cancel(&self, purchase_id: &str, item: ItemId) -> Result<LineStatus, Error> {
        let path = format!("/purchases/{}/lines/{item}/cancel", purchase_segment(purchase_id)?);
        let changed: LineChanged = self.write(Request::payment(path).json(&json!({}))?).await?;
        Ok(changed.status)
    }

    /// Votes on an item, replacing this buyer's earlier vote.
    ///
    /// # Errors
    /// `item_not_found`, `purchase_required`.
    pub async fn give_feedback(&self, item: ItemId, vote: Vote) -> Result<Feedback, Error> {
        let request =
            Request::write(Method::PUT, format!("/items/{item}/feedback")).json(&json!({ "vote": vote }))?;
        self.write(request.with_purpose(Purpose::Feedback)).await
    }
}
