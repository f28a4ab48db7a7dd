//! Duplicate listings. Registering an item with the seller, name, category, keywords, condition and price of an
//! offered one adds to that one's stock.
//!
//! An edit can make two items equal. Both stay, since clients know both ids, and later registrations go to the
//! older one.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hash, RandomState};

use agora_machine::DenseMap;

use crate::rows::item::{Item, ItemKey};

/// The offered items by content hash. Clones mostly serve snapshots, so they rebuild it on first use.
#[derive(Debug, Default)]
pub struct Duplicates {
    index: Option<BTreeSet<(u64, ItemKey)>>,
    /// Keyed at random against hash flooding. Hashes only select candidates, so replicas still agree.
    hasher: RandomState,
}

impl Clone for Duplicates {
    fn clone(&self) -> Self {
        Duplicates::default()
    }
}

impl Duplicates {
    pub fn build(items: &DenseMap<ItemKey, Item>) -> Self {
        let hasher = RandomState::new();
        let offered = items.iter().filter(|(_, item)| item.is_offered());
        let index = offered.map(|(key, item)| (hasher.hash_one(content(key.category, item)), key)).collect();
        Duplicates { index: Some(index), hasher }
    }

    pub fn insert(&mut self, key: ItemKey, item: &Item) {
        if let Some(index) = &mut self.index {
            index.insert((self.hasher.hash_one(content(key.category, item)), key));
        }
    }

    pub fn remove(&mut self, key: ItemKey, item: &Item) {
        if let Some(index) = &mut self.index {
            index.remove(&(self.hasher.hash_one(content(key.category, item)), key));
        }
    }

    /// The oldest offered item in `category` that equals `new`.
    pub fn find(&mut self, items: &DenseMap<ItemKey, Item>, category: u32, new: &Item) -> Option<ItemKey> {
        if self.index.is_none() {
            *self = Duplicates::build(items);
        }
        let new = content(category, new);
        let hash = self.hasher.hash_one(&new);
        let candidates = self.index.as_ref()?.range((hash, ItemKey::MIN)..=(hash, ItemKey::MAX));
        let is_equal = |key: &ItemKey| items.get(key).is_some_and(|item| content(key.category, item) == new);
        candidates.map(|(_, key)| *key).find(is_equal)
    }
}

fn content(category: u32, item: &Item) -> impl Eq + Hash {
    (item.seller, category, item.condition, item.price_cents, item.name.as_str(), item.keywords.as_set())
}
