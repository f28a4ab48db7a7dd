//! The item of a catalog row, its identity and its idempotency key.

use std::borrow::Cow;
use std::collections::BTreeSet;

use agora_proto::{Cents, key_hash, keyword};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};

/// An item's condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    /// Never used.
    New,
    /// Second-hand.
    Used,
}

impl Condition {
    /// `new` or `used`.
    pub fn as_str(self) -> &'static str {
        match self {
            Condition::New => "new",
            Condition::Used => "used",
        }
    }
}

#[cfg(feature = "clap")]
impl clap::ValueEnum for Condition {
    fn value_variants<'a>() -> &'a [Self] {
        &[Condition::New, Condition::Used]
    }

    fn to_possible_value(&self) -> Option<clap::builder::PossibleValue> {
        Some(clap::builder::PossibleValue::new(self.as_str()))
    }
}

/// An item to be put on sale.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NewItem {
    /// At most 32 characters.
    pub name: String,
    /// Any number from 0.
    pub category: u32,
    /// At most five, of at most eight characters each.
    pub keywords: Vec<String>,
    /// New or used.
    pub condition: Condition,
    /// The unit price. Must be positive.
    #[serde(serialize_with = "dollars")]
    pub price: Cents,
    /// Units to put on sale.
    pub quantity: u64,
}

fn dollars<S: Serializer>(price: &Cents, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(price)
}

pub type Hash = [u8; 32];

/// Equal for items that the marketplace merges if their details agree, and for those whose names differ only in
/// surrounding spaces. `category` is a number or a name.
pub fn identity(item: &NewItem, category: &Value) -> Hash {
    let fields = json!([item.name.trim(), category, folded(&item.keywords), item.condition, item.price.0]);
    key_hash(&[fields.to_string().as_bytes()])
}

/// Keywords as the marketplace compares them.
pub fn folded(keywords: &[String]) -> BTreeSet<Cow<'_, str>> {
    keywords.iter().map(|word| keyword::folded(word)).collect()
}

pub fn key_of(body: &Value) -> String {
    let hash = key_hash(&[body.to_string().as_bytes()]);
    format!("import.{:x}", u128::from_be_bytes(std::array::from_fn(|at| hash[at])))
}
