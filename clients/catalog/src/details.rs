//! The optional fields that describe an item.

use std::collections::HashSet;

use agora_proto::limits::TAGS;
use agora_proto::{key_hash, keyword};
use serde::{Deserialize, Serialize};

use crate::cells;
use crate::item::Hash;

/// The optional fields of an item. An empty one is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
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

impl ItemDetails {
    /// Without control characters, surrounding white space, and blank or repeated tags.
    pub(crate) fn tidied(self) -> Self {
        let mut seen = HashSet::new();
        let tags = self.tags.iter().map(|tag| cells::line(tag));
        ItemDetails {
            sku: cells::line(&self.sku),
            title: cells::line(&self.title),
            description: cells::lines(&self.description),
            tags: tags
                .filter(|tag| !tag.is_empty() && seen.insert(keyword::folded(tag).into_owned()))
                .collect(),
            image_url: self.image_url,
            category_name: cells::line(&self.category_name),
        }
    }

    /// Appends the tags that are not there yet, and returns whether there was room for all of them.
    pub(crate) fn add_tags(&mut self, tags: &[String]) -> bool {
        for tag in tags {
            if !self.tags.iter().any(|other| keyword::are_same(other, tag)) {
                if self.tags.len() >= TAGS {
                    return false;
                }
                self.tags.push(tag.clone());
            }
        }
        true
    }

    /// The category's name belongs to the category, so this and the next three leave it out.
    pub(crate) fn are_unset(&self) -> bool {
        self.texts().all(str::is_empty)
    }

    pub(crate) fn fingerprint(&self) -> Hash {
        key_hash(&Vec::from_iter(self.texts().map(str::as_bytes)))
    }

    /// Whether each detail that `other` has, apart from tags, is the same here.
    pub(crate) fn covers(&self, other: &ItemDetails) -> bool {
        self.texts().zip(other.texts()).take(4).all(|(own, other)| other.is_empty() || own == other)
    }

    /// Roughly the memory that they take.
    pub fn bytes(&self) -> usize {
        self.texts().map(str::len).sum::<usize>() + size_of_val(&self.tags[..])
    }

    fn texts(&self) -> impl Iterator<Item = &str> {
        [&self.sku, &self.title, &self.description, &self.image_url]
            .into_iter()
            .chain(&self.tags)
            .map(String::as_str)
    }
}
