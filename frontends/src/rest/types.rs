//! JSON types that several resources share. Prices are strings like `12.34`, and item ids strings like `3-17`.

use agora_proto::Cents;
use agora_proto::common::ItemId;
use agora_proto::limits::KEYWORD_CHARS;
use agora_proto::v1::product::{self, Condition, Details};
use serde::Serialize;
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{ObjectBuilder, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

/// The conditions by name.
pub const CONDITIONS: [(&str, Condition); 2] = [("new", Condition::New), ("used", Condition::Used)];

/// The OpenAPI schema of a keyword.
pub struct Keyword;

impl PartialSchema for Keyword {
    fn schema() -> RefOr<Schema> {
        let text = ObjectBuilder::new().schema_type(Type::String);
        text.min_length(Some(1)).max_length(Some(KEYWORD_CHARS)).into()
    }
}

impl ToSchema for Keyword {}

/// An item on sale. Details that are not set are absent.
#[derive(Debug, Serialize, ToSchema)]
pub struct Item {
    /// The item id.
    #[schema(example = "3-17")]
    pub item_id: String,
    /// The seller.
    pub seller_id: u64,
    /// The item's name.
    pub name: String,
    /// The category that it was registered in.
    pub category: u32,
    /// Search keywords.
    pub keywords: Vec<String>,
    /// `new` or `used`.
    #[schema(example = "new")]
    pub condition: &'static str,
    /// The price of a unit, in the shop's currency.
    #[schema(example = "12.34")]
    pub price: String,
    /// Units on sale.
    pub quantity: u64,
    /// The number of up votes.
    pub thumbs_up: u64,
    /// The number of down votes.
    pub thumbs_down: u64,
    /// The seller's own id.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sku: String,
    /// The full name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// Plain text. Search results omit it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// More words for text search.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// An http or https URL, or a path.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image_url: String,
    /// The category's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub category_name: String,
}

impl From<product::DescribedItem> for Item {
    fn from(described: product::DescribedItem) -> Self {
        let item = described.item.unwrap_or_default();
        let Details { sku, title, description, tags, image_url, .. } = described.details.unwrap_or_default();
        let id = item.id.unwrap_or_default();
        Item {
            item_id: id.to_string(),
            seller_id: item.seller_id,
            category: id.category,
            condition: if item.condition() == Condition::Used { "used" } else { "new" },
            name: item.name,
            keywords: item.keywords,
            price: Cents(item.price_cents).to_string(),
            quantity: item.quantity,
            thumbs_up: item.thumbs_up,
            thumbs_down: item.thumbs_down,
            sku,
            title,
            description,
            tags,
            image_url,
            category_name: described.category_name,
        }
    }
}

/// A page of items.
#[derive(Debug, Serialize, ToSchema)]
pub struct ItemPage {
    /// The items, in the order of the listing.
    pub items: Vec<Item>,
    /// The `cursor` of the next page. Null on the last page.
    pub next_cursor: Option<String>,
}

/// Units of an item on sale.
#[derive(Debug, Serialize, ToSchema)]
pub struct ItemUnits {
    /// The item.
    #[schema(example = "3-17")]
    pub item_id: String,
    /// Its units on sale now.
    pub quantity: u64,
}

impl ItemUnits {
    pub fn new(id: Option<ItemId>, quantity: u64) -> Self {
        ItemUnits { item_id: id.unwrap_or_default().to_string(), quantity }
    }
}
