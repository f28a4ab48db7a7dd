//! The seller API.

use agora_proto::Cents;
use agora_proto::common::ItemId;
use reqwest::Method;
use serde::Serialize;
use serde_json::json;

use crate::client::{Client, Role, parse};
use crate::error::Error;
use crate::model::{
    DetailedItem, DetailedItemPage, DetailedSale, DetailedSalePage, DetailsEdit, Item, ItemDetails, ItemEdit,
    ItemPage, LineChanged, LineStatus, NewItem, Page, Rating, RegisteredItem, Restock, SalePage,
    Uncategorized, UnitsOnSale, WithDetails,
};
use crate::transport::{Request, purchase_segment};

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
        self.register(item).await
    }

    /// Like [`register_item`](Self::register_item), with details. Items whose details differ never merge.
    pub async fn register_detailed_item(
        &self,
        item: &NewItem,
        details: &ItemDetails,
    ) -> Result<RegisteredItem, Error> {
        self.register(&WithDetails { item, details }).await
    }

    /// Like [`register_detailed_item`](Self::register_detailed_item), but ignores `item.category`: the item goes
    /// into the category called `details.category_name`, which is created if there is none.
    pub async fn register_in_named_category(
        &self,
        item: &NewItem,
        details: &ItemDetails,
    ) -> Result<RegisteredItem, Error> {
        self.register(&WithDetails { item: Uncategorized::from(item), details }).await
    }

    async fn register(&self, item: &impl Serialize) -> Result<RegisteredItem, Error> {
        let answer = self.write_raw(Request::write(Method::POST, "/items").json(item)?).await?;
        let merged = answer.status != CREATED;
        let registered: RegisteredItem = parse(answer)?;
        Ok(RegisteredItem { merged, ..registered })
    }

    /// Lists this seller's items, including sold-out ones.
    pub async fn items(&self, page: &Page) -> Result<ItemPage, Error> {
        self.read(Request::get("/items", page.query())).await
    }

    /// Like [`items`](Self::items), with the items' details.
    pub async fn detailed_items(&self, page: &Page) -> Result<DetailedItemPage, Error> {
        self.read(Request::get("/items", page.query())).await
    }

    /// Like [`detailed_items`](Self::detailed_items), but only those that have every word or word prefix of `text`.
    ///
    /// A page may be short, or even empty, although it is not the last.
    pub async fn search_own_items(&self, text: &str, page: &Page) -> Result<DetailedItemPage, Error> {
        let text = (!text.is_empty()).then(|| ("q", text.to_owned()));
        self.read(Request::get("/items", text.into_iter().chain(page.query()).collect())).await
    }

    /// Returns one of this seller's items with its details, even if it is sold out.
    ///
    /// # Errors
    /// `item_not_found`, `not_owner`.
    pub async fn own_item(&self, item: ItemId) -> Result<DetailedItem, Error> {
        self.read(Request::get(format!("/items/{item}"), Vec::new())).await
    }

    /// Changes an item's unit price.
    ///
    /// # Errors
    /// `item_not_found`, `not_owner`, `invalid_field`.
    pub async fn change_price(&self, item: ItemId, price: Cents) -> Result<Item, Error> {
        self.edit_item(item, &ItemEdit { price: Some(price), ..ItemEdit::default() }).await
    }

    /// Changes an item's name, keywords, condition or price, atomically.
    ///
    /// # Errors
    /// `item_not_found`, `not_owner`, `invalid_field`.
    pub async fn edit_item(&self, item: ItemId, edit: &ItemEdit) -> Result<Item, Error> {
        self.write(Request::write(Method::PATCH, format!("/items/{item}")).json(edit)?).await
    }

    /// Like [`edit_item`](Self::edit_item), and changes the item's details in the same atomic step.
    pub async fn edit_detailed_item(
        &self,
        item: ItemId,
        edit: &ItemEdit,
        details: &DetailsEdit,
    ) -> Result<DetailedItem, Error> {
        let body = WithDetails { item: edit, details };
        self.write(Request::write(Method::PATCH, format!("/items/{item}")).json(&body)?).await
    }

    /// Lists this seller's sales, newest first.
    pub async fn sales(&self, page: &Page) -> Result<SalePage, Error> {
        self.read(Request::get("/sales", page.query())).await
    }

    /// Like [`sales`](Self::sales), with addresses and statuses. [`LineStatus::Paid`] selects what is still to ship.
    pub async fn detailed_sales(
        &self,
        status: Option<LineStatus>,
        page: &Page,
    ) -> Result<DetailedSalePage, Error> {
        let status = status.map(|status| ("status", status.as_str().to_owned()));
        self.read(Request::get("/sales", status.into_iter().chain(page.query()).collect())).await
    }

    /// Returns one of this seller's sales with its address and status, such as the one that an event names.
    ///
    /// # Errors
    /// `purchase_not_found`.
    pub async fn sale(&self, purchase_id: &str, item: ItemId) -> Result<DetailedSale, Error> {
        self.read(Request { ..Request::get(sale_path(purchase_id, item)?, Vec::new()) }).await
    }

    /// Replaces the tracking note of a shipped line, and returns the sale. An empty note removes it.
    ///
    /// # Errors
    /// `purchase_not_found`, `status_conflict`, `invalid_field`.
    pub async fn correct_tracking(
        &self,
        purchase_id: &str,
        item: ItemId,
        tracking: &str,
    ) -> Result<DetailedSale, Error> {
        let request = Request::write(Method::PATCH, sale_path(purchase_id, item)?);
        self.write(request.json(&json!({ "tracking": tracking }))?).await
    }

    /// Marks a paid line as shipped, and returns its new status.
    ///
    /// # Errors
    /// `purchase_not_found`, `status_conflict`, `invalid_field`.
    pub async fn ship(
        &self,
        purchase_id: &str,
        item: ItemId,
        tracking: Option<&str>,
    ) -> Result<LineStatus, Error> {
        let path = sale_path(purchase_id, item)? + "/ship";
        let body = tracking.map_or(json!({}), |tracking| json!({ "tracking": tracking }));
        let changed: LineChanged = self.write(Request::write(Method::POST, path).json(&body)?).await?;
        Ok(changed.status)
    }

    /// Refunds a paid or shipped line, and returns its new status. The money may
    /// [follow later](crate::model::LineState::refund_pending).
    ///
    /// # Errors
    /// `purchase_not_found`, `status_conflict`.
    pub async fn refund(
        &self,
        purchase_id: &str,
        item: ItemId,
        restock: Restock,
    ) -> Result<LineStatus, Error> {
        let path = sale_path(purchase_id, item)? + "/refund";
        let body = json!({ "restock": restock == Restock::Yes });
        let changed: LineChanged = self.write(Request::payment(path).json(&body)?).await?;
        Ok(changed.status)
    }

    /// Adds `delta`, which may be negative, to an item's stock.
    ///
    /// # Errors
    /// `insufficient_stock`, `item_not_found`, `not_owner`.
    pub async fn update_units(&self, item: ItemId, delta: i64) -> Result<UnitsOnSale, Error> {
        let request =
            Request::write(Method::POST, format!("/items/{item}/units")).json(&json!({ "delta": delta }))?;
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

fn sale_path(purchase_id: &str, item: ItemId) -> Result<String, Error> {
    Ok(format!("/sales/{}/{item}", purchase_segment(purchase_id)?))
}
