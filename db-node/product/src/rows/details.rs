//! The optional fields of an item, and the name of its category.

use agora_proto::v1::product as proto;
use serde::{Deserialize, Serialize};

/// Memory of a row and of a tag besides their text.
const ROW_OVERHEAD_BYTES: usize = 256;
const TAG_OVERHEAD_BYTES: usize = 32;

/// An empty field is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Details {
    pub sku: String,
    pub title: String,
    pub description: String,
    pub tags: Vec<String>,
    pub image_url: String,
}

/// Whether a response has descriptions, which are most of its size.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum View {
    Full,
    Summary,
}

impl Details {
    /// `None` if no field is set.
    pub fn non_empty(self) -> Option<Self> {
        (self != Details::default()).then_some(self)
    }

    /// What an order keeps of them.
    pub(crate) fn for_order(&self) -> Details {
        let (sku, title, image_url) = (self.sku.clone(), self.title.clone(), self.image_url.clone());
        Details { sku, title, image_url, ..Details::default() }
    }

    /// Whether it has each field that `other` sets, with the same value.
    pub fn covers(&self, other: &Details) -> bool {
        let mut texts = self.texts().into_iter().zip(other.texts());
        texts.all(|(own, other)| other.is_empty() || own == other)
            && (other.tags.is_empty() || self.tags == other.tags)
    }

    /// Its share of the table's budget. Commands depend on it, so a change needs a new cluster version.
    pub fn bytes(&self) -> u64 {
        let texts: usize = self.texts().map(str::len).iter().sum();
        let tags: usize = self.tags.iter().map(|tag| TAG_OVERHEAD_BYTES + tag.len()).sum();
        (ROW_OVERHEAD_BYTES + texts + tags) as u64
    }

    fn texts(&self) -> [&str; 4] {
        [&self.sku, &self.title, &self.description, &self.image_url]
    }

    pub fn to_proto(&self, view: View) -> proto::Details {
        proto::Details {
            sku: self.sku.clone(),
            title: self.title.clone(),
            description: if view == View::Full { self.description.clone() } else { String::new() },
            tags: self.tags.clone(),
            image_url: self.image_url.clone(),
        }
    }
}

impl From<proto::Details> for Details {
    fn from(details: proto::Details) -> Self {
        let proto::Details { sku, title, description, tags, image_url, .. } = details;
        Details { sku, title, description, tags, image_url }
    }
}

/// The row of a named category.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CategoryName {
    pub name: String,
    /// The only seller who may rename it.
    pub named_by: u64,
}
