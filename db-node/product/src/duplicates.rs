//! Duplicate listings. Registering an item with the seller, name, category, keywords, condition, price and SKU of an
//! offered one adds to that one's stock, unless that would drop a detail of the registration.
//!
//! An edit can make two items equal. Both stay, since clients know both ids, and later registrations go to the
//! older one.
//!
//! The same index tells an import which items a row may be meant for: those with its name, title or SKU.

use std::hash::{BuildHasher, Hash, RandomState};
use std::iter::once;

use agora_machine::{DenseMap, SortedMap};
use agora_proto::keyword;

use crate::details::DetailsTable;
use crate::rows::details::Details;
use crate::rows::item::{Item, ItemKey};

/// The offered items by hashes of their content.
#[derive(Clone, Debug, Default)]
pub struct Duplicates {
    index: SortedMap<(u32, ItemKey)>,
    /// Keyed at random against hash flooding. Hashes only select candidates, so replicas still agree.
    hasher: RandomState,
}

impl Duplicates {
    pub fn build(items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> Self {
        let hasher = RandomState::new();
        let offered = items.iter().filter(|(_, item)| item.is_offered());
        let index = offered.flat_map(|(key, item)| entries(&hasher, key, item, details.get(key))).collect();
        Duplicates { index, hasher }
    }

    pub fn insert(&mut self, key: ItemKey, item: &Item, details: Option<&Details>) {
        entries(&self.hasher, key, item, details).for_each(|entry| self.index.insert(entry));
    }

    pub fn remove(&mut self, key: ItemKey, item: &Item, details: Option<&Details>) {
        entries(&self.hasher, key, item, details).for_each(|entry| self.index.remove(entry));
    }

    /// From `first` on, the seller's items with this name, title or SKU. Rarely, any other item is among them.
    pub fn like(&self, seller: u64, text: &str, first: ItemKey) -> impl Iterator<Item = ItemKey> + use<'_> {
        self.with_hash(likeness(&self.hasher, seller, text), first)
    }

    fn with_hash(&self, hash: u32, first: ItemKey) -> impl Iterator<Item = ItemKey> + use<'_> {
        self.index.range((hash, first)..=(hash, ItemKey::MAX)).map(|((_, key), ())| *key)
    }

    /// Among the equal offered items in `category`, the oldest with the same details; or else the oldest of all, if
    /// it has each of these details.
    pub fn find(
        &self,
        items: &DenseMap<ItemKey, Item>,
        table: &DetailsTable,
        category: u32,
        new: &Item,
        details: Option<&Details>,
    ) -> Option<ItemKey> {
        let new = content(category, new, details);
        let is_equal = |key: &ItemKey| {
            items.get(key).is_some_and(|item| content(key.category, item, table.get(*key)) == new)
        };
        let equal_with = |hash: u32| self.with_hash(hash, ItemKey::MIN).filter(is_equal);
        let oldest = equal_with(hash(&self.hasher, &new)).next();
        let Some(details) = details else { return oldest };
        let same =
            equal_with(hash(&self.hasher, (&new, details))).find(|key| table.get(*key) == Some(details));
        same.or(oldest.filter(|key| table.get(*key).is_some_and(|own| own.covers(details))))
    }
}

fn entries(
    hasher: &RandomState,
    key: ItemKey,
    item: &Item,
    details: Option<&Details>,
) -> impl Iterator<Item = (u32, ItemKey)> + use<> {
    let content = content(key.category, item, details);
    // Variants that differ only in their titles would otherwise be compared one by one.
    let with_details = details.map(|details| hash(hasher, (&content, details)));
    let (title, sku) = details.map_or(("", ""), |details| (&details.title, &details.sku));
    let like = |text| likeness(hasher, item.seller, text);
    let [name, by_title, sku] =
        [item.name.as_str(), title, sku].map(|text| (!text.is_empty()).then(|| like(text)));
    // Only an import can tell what `&eacute;` stands for, so it gets these titles by asking for the empty text.
    let escaped = title.split_once('&').filter(|(_, rest)| rest.contains(';')).map(|_| like(""));
    once(hash(hasher, &content))
        .chain([with_details, name, by_title, sku, escaped].into_iter().flatten())
        .map(move |it| (it, key))
}

/// Ignores case, and all but letters and digits.
fn likeness(hasher: &RandomState, seller: u64, text: &str) -> u32 {
    let mut text = keyword::folded(text).into_owned();
    text.retain(char::is_alphanumeric);
    hash(hasher, (seller, text))
}

fn hash(hasher: &RandomState, value: impl Hash) -> u32 {
    hasher.hash_one(value) as u32
}

fn content<'a>(category: u32, item: &'a Item, details: Option<&'a Details>) -> impl Eq + Hash {
    let sku = details.map_or("", |details| &details.sku);
    (item.seller, category, item.condition, item.price_cents, item.name.as_str(), item.keywords.as_set(), sku)
}
