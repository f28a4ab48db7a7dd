//! Items with their optional details, and named categories.

use agora_catalog::{Condition, ItemDetails, NewItem};
use agora_proto::Cents;
use serde::{Deserialize, Serialize};

use super::{Item, text};

/// A listed item with its details.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DetailedItem {
    /// The fields that every item has.
    #[serde(flatten)]
    pub item: Item,
    /// The optional fields. Search results have no description.
    #[serde(flatten)]
    pub details: ItemDetails,
}

/// A page of items with their details.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DetailedItemPage {
    /// The items on this page.
    pub items: Vec<DetailedItem>,
    /// The [cursor](super::Page::cursor) of the next page, or `None` on the last page.
    #[serde(default)]
    pub next_cursor: Option<String>,
}

/// Changes to an item's [details](ItemDetails). `None` leaves a field unchanged, and an empty value clears it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DetailsEdit {
    /// The seller's own id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sku: Option<String>,
    /// The full name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// Plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Replaces all tags.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<Vec<String>>,
    /// The address of a picture.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_url: Option<String>,
    /// The name of the item's category.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub category_name: Option<String>,
}

/// A category that has a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Category {
    /// Its number.
    pub category: u32,
    /// Its name.
    pub name: String,
}

/// A page of categories, in order of number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CategoryPage {
    /// The categories on this page.
    pub categories: Vec<Category>,
    /// The [cursor](super::Page::cursor) of the next page, or `None` on the last page.
    #[serde(default)]
    pub next_cursor: Option<String>,
}

/// One JSON object with the fields of both parts.
#[derive(Serialize)]
pub(crate) struct WithDetails<I, D> {
    #[serde(flatten)]
    pub item: I,
    #[serde(flatten)]
    pub details: D,
}

/// A [`NewItem`] without its category.
#[derive(Serialize)]
pub(crate) struct Uncategorized<'a> {
    name: &'a str,
    keywords: &'a [String],
    condition: Condition,
    #[serde(with = "text")]
    price: Cents,
    quantity: u64,
}

impl<'a> From<&'a NewItem> for Uncategorized<'a> {
    fn from(NewItem { name, category: _, keywords, condition, price, quantity }: &'a NewItem) -> Self {
        Uncategorized { name, keywords, condition: *condition, price: *price, quantity: *quantity }
    }
}
