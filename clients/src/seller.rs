//! Everything that a seller can ask for.

use reqwest::Method;

use crate::client::{Client, Role, parse};
use crate::error::Error;
use crate::model::{
    ChangePrice, Item, ItemEdit, ItemPage, NewItem, Page, Rating, RegisteredItem, SalePage, UnitsOnSale,
    UpdateUnits,
};
use crate::transport::Request;
use crate::{Cents, ItemId};

/// The status of an item that is new, and not merged into an equal one.
const CREATED: u16 = 201;

/// The role of those who sell.
#[derive(Clone, Copy, Debug)]
pub enum Seller {}

/// A seller at the marketplace. Clones share the session.
pub type SellerClient = Client<Seller>;

impl Role for Seller {
    const PEOPLE: &'static str = "sellers";

    fn id(_buyer: Option<u64>, seller: Option<u64>) -> Option<u64> {
        seller
    }
}

impl Client<Seller> {
    /// What is known of this seller.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn rating(&self) -> Result<Rating, Error> {
        self.read(Request::get("/rating", Vec::new())).await
    }

    /// Puts an item on sale. One that equals another of this seller in all but its quantity is added to it.
    ///
    /// # Errors
    /// `invalid_field`, or see [`Error`].
    pub async fn register_item(&self, item: &NewItem) -> Result<RegisteredItem, Error> {
        let answer = self.change_answer(Request::change(Method::POST, "/items").json(item)?).await?;
        let merged = answer.status != CREATED;
        let registered: RegisteredItem = parse(answer)?;
        Ok(RegisteredItem { merged, ..registered })
    }

    /// The seller's own items, those without units too.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn items(&self, page: &Page) -> Result<ItemPage, Error> {
        self.read(Request::get("/items", page.query())).await
    }

    /// Changes what a unit costs.
    ///
    /// # Errors
    /// `item_not_found`, `not_owner`, `invalid_field`, or see [`Error`].
    pub async fn change_price(&self, item: ItemId, price: Cents) -> Result<Item, Error> {
        let request =
            Request::change(Method::PATCH, format!("/items/{item}")).json(&ChangePrice { price })?;
        self.change(request).await
    }

    /// Changes an item's name, keywords, condition or price, atomically.
    ///
    /// # Errors
    /// `item_not_found`, `not_owner`, `invalid_field`, or see [`Error`].
    pub async fn edit_item(&self, item: ItemId, edit: &ItemEdit) -> Result<Item, Error> {
        self.change(Request::change(Method::PATCH, format!("/items/{item}")).json(edit)?).await
    }

    /// What the seller has sold, newest first.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn sales(&self, page: &Page) -> Result<SalePage, Error> {
        self.read(Request::get("/sales", page.query())).await
    }

    /// Adds units, or takes units away.
    ///
    /// # Errors
    /// `insufficient_stock`, `item_not_found`, `not_owner`, or see [`Error`].
    pub async fn update_units(&self, item: ItemId, delta: i64) -> Result<UnitsOnSale, Error> {
        let request =
            Request::change(Method::POST, format!("/items/{item}/units")).json(&UpdateUnits { delta })?;
        self.change(request).await
    }

    /// Takes an item off sale.
    ///
    /// # Errors
    /// `item_not_found`, `not_owner`, or see [`Error`].
    pub async fn remove_item(&self, item: ItemId) -> Result<(), Error> {
        self.change_answer(Request::change(Method::DELETE, format!("/items/{item}"))).await.map(drop)
    }
}
