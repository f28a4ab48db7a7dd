//! The optional fields that describe an item.

use serde::{Deserialize, Serialize};

/// The optional fields of an item. An empty one is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ItemDetails {
    /// The seller's own id, of at most 64 characters. Items with different SKUs never merge.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sku: String,
    /// The full name, of at most 255 characters.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// Plain text of at most 8,000 characters.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// At most 50, of at most 64 characters each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// The address of a picture, which only browsers fetch.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image_url: String,
    /// The name of the item's category.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub category_name: String,
}
