//! The seller API.

use agora_proto::Cents;
use agora_proto::common::ItemId;
use reqwest::Method;

use crate::client::{Client, Role, parse};
use crate::error::Error;
use crate::model::{
    ChangePrice, Item, ItemEdit, ItemPage, NewItem, Page, Rating, RegisteredItem, SalePage, UnitsOnSale,
    UpdateUnits,
};
use crate::transport::Request;

/// The HTTP status for an item that was created rather than merged.
const CREATED: u16 = 201;

/// The seller [`Role`].
#[derive(Clone, Copy, Debug)]
pub enum Seller {}

/// A [`Client`] for seller frontends.
pub type SellerClient = Client<Seller>;

impl Role for Seller {
    const PEOPLE: &'static str = "sellers";

    fn id(_buyer: Option<u64>, seller: Option<u64>) -> Option<u64> {
        seller
    }
}

impl Client<Seller> {
    /// Returns this seller's rating.
    pub async fn rating(&self) -> Result<Rating, Error> {
        self.read(Request::get("/rating", Vec::new())).await
    }

    /// Puts an item on sale. If this seller has an item that differs only in quantity, adds the units to it.
    ///
    /// # Errors
    /// `invalid_field`.
    pub async fn register_item(&self, item: &NewItem) -> Result<RegisteredItem, Error> {
        let answer = self.write_raw(Request::write(Method::POST, "/items").json(item)?).await?;
        let merged = answer.status != CREATED;
        let registered: RegisteredItem = parse(answer)?;
        Ok(RegisteredItem { merged, ..registered })
    }

    /// Lists this seller's items, including sold-out ones.
    pub async fn items(&self, page: &Page) -> Result<ItemPage, Error> {
        self.read(Request::get("/items", page.query())).await
    }

    /// Changes an item's unit price.
    ///
    /// # Errors
    /// `item_not_found`, `not_owner`, `invalid_field`.
    pub async fn change_price(&self, item: ItemId, price: Cents) -> Result<Item, Error> {
        let request = Request::write(Method::PATCH, format!("/items/{item}")).json(&ChangePrice { price })?;
        self.write(request).await
    }

    /// Changes an item's name, keywords, condition or price, atomically.
    ///
    /// # Errors
    /// `item_not_found`, `not_owner`, `invalid_field`.
    pub async fn edit_item(&self, item: ItemId, edit: &ItemEdit) -> Result<Item, Error> {
        self.write(Request::write(Method::PATCH, format!("/items/{item}")).json(edit)?).await
    }

    /// Lists this seller's sales, newest first.
    pub async fn sales(&self, page: &Page) -> Result<SalePage, Error> {
        self.read(Request::get("/sales", page.query())).await
    }

    /// Adds `delta`, which may be negative, to an item's stock.
    ///
    /// # Errors
    /// `insufficient_stock`, `item_not_found`, `not_owner`.
    pub async fn update_units(&self, item: ItemId, delta: i64) -> Result<UnitsOnSale, Error> {
        let request =
            Request::write(Method::POST, format!("/items/{item}/units")).json(&UpdateUnits { delta })?;
        self.write(request).await
    }

    /// Takes an item off sale.
    ///
    /// # Errors
    /// `item_not_found`, `not_owner`.
    pub async fn remove_item(&self, item: ItemId) -> Result<(), Error> {
        self.write_raw(Request::write(Method::DELETE, format!("/items/{item}"))).await.map(drop)
    }
}
