//! An item as a file offers it.

use agora_proto::common::ItemId;
use agora_proto::{key_hash, keyword};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::field::{Field, Fields};
use crate::item::{Hash, identity, key_of};
use crate::{ItemDetails, NewItem};

/// An item of a file. It serializes as the body of `POST /items`.
#[derive(Clone, Debug)]
#[non_exhaustive]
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
    /// What the row states, as opposed to defaults and derived values.
    pub(crate) given: Fields,
}

impl Offer {
    pub(crate) fn new(row: usize, item: NewItem) -> Self {
        let (details, mut given) = (ItemDetails::default(), Fields::default());
        given.insert(Field::Category);
        Offer { row, item, details, has_named_category: false, id: None, given }
    }

    /// The key under which every importer registers it. Without details, that is [`import_key`](crate::import_key).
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
