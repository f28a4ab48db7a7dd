//! An item as a file offers it.

use agora_proto::common::ItemId;
use agora_proto::{key_hash, keyword};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::export::ExportedStock;
use crate::field::{Field, Fields};
use crate::item::{Hash, identity, key_of};
use crate::{ItemDetails, NewItem};

/// An item of a file. It serializes as the body of `POST /items`.
#[derive(Clone, Debug)]
pub struct Offer {
    /// Its first row.
    pub row: usize,
    /// The classic fields. Ignore the category if [`Self::has_named_category`].
    pub item: NewItem,
    /// The optional fields.
    pub details: ItemDetails,
    /// Whether the server is to find or create the category by its name.
    pub has_named_category: bool,
    pub(crate) id: Option<ItemId>,
    pub(crate) exported: Option<ExportedStock>,
    /// The row is not on sale, and is read only to find its item. It has no price and no stock.
    pub(crate) is_draft: bool,
    /// The texts are [exact](crate::verbatim), so any difference from the listed ones is an edit.
    pub(crate) is_verbatim: bool,
    /// Whose item it is, if the file is an export of the whole shop.
    pub(crate) seller: Option<u64>,
    /// What the row states, as opposed to defaults and derived values.
    pub(crate) given: Fields,
    /// How many tags precede those that a brand column adds.
    pub(crate) own_tags: usize,
    /// Whether the row has a brand, which may be among its own tags.
    pub(crate) is_branded: bool,
    /// Whether the category's name comes from [`Field::SpareCategory`].
    pub(crate) has_spare_category: bool,
}

impl Offer {
    /// The key under which every importer registers it.
    pub fn idempotency_key(&self) -> String {
        key_of(&self.body())
    }

    pub(crate) fn gives(&self, field: Field) -> bool {
        self.given.contains(field)
    }

    pub(crate) fn category(&self) -> Value {
        match self.has_named_category {
            true => json!(keyword::folded(&self.details.category_name)),
            false => json!(self.item.category),
        }
    }

    /// What a person would call the item. It is empty in an update that has no such column.
    pub fn label(&self) -> &str {
        if self.details.title.is_empty() { &self.item.name } else { &self.details.title }
    }

    /// The row's own tags, and those that its brands add.
    pub(crate) fn tags(&self) -> (&[String], &[String]) {
        self.details.tags.split_at_checked(self.own_tags).unwrap_or((&self.details.tags, &[]))
    }

    /// Whether each detail that `other` has is the same here. The marketplace may then merge the two.
    pub(crate) fn covers(&self, other: &Offer) -> bool {
        let ((tags, brands), (other_tags, other_brands)) = (self.tags(), other.tags());
        self.details.covers(&other.details)
            && (self.details.tags == other.details.tags
                || ((other_tags.is_empty() || tags == other_tags)
                    && (!other.is_branded || (self.is_branded && brands == other_brands))))
    }

    /// The offer as it is without a spare category, if it has one.
    pub(crate) fn uncategorized(&self) -> Option<Offer> {
        let mut offer = self.has_spare_category.then(|| self.clone())?;
        offer.details.category_name = agora_proto::UNCATEGORIZED.into();
        offer.given.remove(Field::CategoryName);
        Some(offer)
    }

    /// The offer as it is without brands and without a spare category, if it has brands.
    pub(crate) fn unbranded(&self) -> Option<Offer> {
        let adds_tags = self.own_tags < self.details.tags.len();
        let mut offer = adds_tags.then(|| self.uncategorized().unwrap_or_else(|| self.clone()))?;
        offer.details.tags.truncate(self.own_tags);
        Some(offer)
    }

    /// Equal for offers that only their details, other than the SKU, can keep apart.
    pub(crate) fn kind(&self) -> Hash {
        key_hash(&[&identity(&self.item, &self.category()), self.details.sku.as_bytes()])
    }

    /// Equal for offers that the marketplace always merges.
    pub(crate) fn identity(&self) -> Hash {
        key_hash(&[&identity(&self.item, &self.category()), &self.details.fingerprint()])
    }

    fn body(&self) -> Value {
        let mut body = json!(self.item);
        if let (Value::Object(body), Value::Object(details)) = (&mut body, json!(self.details)) {
            body.extend(details);
            body.retain(|field, _| !(self.has_named_category && field == "category"));
        }
        body
    }
}

impl Serialize for Offer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.body().serialize(serializer)
    }
}
