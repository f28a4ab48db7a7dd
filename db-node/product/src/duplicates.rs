//! Duplicate listings. Registering an item with the seller, name, category, keywords, condition, price and SKU of an
//! offered one adds to that one's stock, unless that would drop a detail of the registration.
//!
//! An edit can make two items equal. Both stay, since clients know both ids, and later registrations go to the
//! older one.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hash, RandomState};
use std::iter::once;

use agora_machine::DenseMap;

use crate::details::DetailsTable;
use crate::rows::details::Details;
use crate::rows::item::{Item, ItemKey};

/// The offered items by content hash. Clones mostly serve snapshots, so they rebuild it on first use.
#[derive(Debug, Default)]
pub struct Duplicates {
    /// An item with details has a second entry, whose hash covers them all. Variants that differ only in their
    /// titles would otherwise be compared one by one.
    index: Option<BTreeSet<(u32, ItemKey)>>,
    /// Keyed at random against hash flooding. Hashes only select candidates, so replicas still agree.
    hasher: RandomState,
}

impl Clone for Duplicates {
    fn clone(&self) -> Self {
        Duplicates::default()
    }
}

impl Duplicates {
    pub fn build(items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> Self {
        let hasher = RandomState::new();
        let offered = items.iter().filter(|(_, item)| item.is_offered());
        let index = offered.flat_map(|(key, item)| entries(&hasher, key, item, details.get(key))).collect();
        Duplicates { index: Some(index), hasher }
    }

    pub fn insert(&mut self, key: ItemKey, item: &Item, details: Option<&Details>) {
        if let Some(index) = &mut self.index {
            index.extend(entries(&self.hasher, key, item, details));
        }
    }

    pub fn remove(&mut self, key: ItemKey, item: &Item, details: Option<&Details>) {
        if let Some(index) = &mut self.index {
            entries(&self.hasher, key, item, details).for_each(|entry| _ = index.remove(&entry));
        }
    }

    /// Among the equal offered items in `category`, the oldest with the same details; or else the oldest of all, if
    /// it has each of these details.
    pub fn find(
        &mut self,
        items: &DenseMap<ItemKey, Item>,
        table: &DetailsTable,
        category: u32,
        new: &Item,
        details: Option<&Details>,
    ) -> Option<ItemKey> {
        if self.index.is_none() {
            *self = Duplicates::build(items, table);
        }
        let (index, new) = (self.index.as_ref()?, content(category, new, details));
        let is_equal = |key: &ItemKey| {
            items.get(key).is_some_and(|item| content(key.category, item, table.get(*key)) == new)
        };
        let equal_with = |hash: u32| {
            index.range((hash, ItemKey::MIN)..=(hash, ItemKey::MAX)).map(|(_, key)| *key).filter(is_equal)
        };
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
    let with_details = details.map(|details| (hash(hasher, (&content, details)), key));
    once((hash(hasher, &content), key)).chain(with_details)
}

fn hash(hasher: &RandomState, value: impl Hash) -> u32 {
    hasher.hash_one(value) as u32
}

fn content<'a>(category: u32, item: &'a Item, details: Option<&'a Details>) -> impl Eq + Hash {
    let sku = details.map_or("", |details| &details.sku);
    (item.seller, category, item.condition, item.price_cents, item.name.as_str(), item.keywords.as_set(), sku)
}
