//! The offered items by their sellers, for whoever lists a seller's items.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use agora_machine::DenseMap;

use crate::item::{Item, ItemKey};

/// The index. A set that clones could share is filled entry by entry, which a start would wait for. So a clone knows no
/// items, and builds its index anew should it be asked: clones are mostly made to read their records.
#[derive(Debug)]
pub struct BySeller(OnceLock<BTreeSet<(u64, ItemKey)>>);

impl Default for BySeller {
    fn default() -> Self {
        BySeller(BTreeSet::new().into())
    }
}

impl Clone for BySeller {
    fn clone(&self) -> Self {
        BySeller(OnceLock::new())
    }
}

impl BySeller {
    /// Of these items; those that are not offered are left out.
    pub fn build(items: &DenseMap<ItemKey, Item>) -> Self {
        BySeller(index(items).into())
    }

    pub fn insert(&mut self, seller: u64, key: ItemKey) {
        if let Some(index) = self.0.get_mut() {
            index.insert((seller, key));
        }
    }

    pub fn remove(&mut self, seller: u64, key: ItemKey) {
        if let Some(index) = self.0.get_mut() {
            index.remove(&(seller, key));
        }
    }

    /// A seller's items behind that one, in the order of their keys.
    pub fn after(
        &self,
        items: &DenseMap<ItemKey, Item>,
        seller: u64,
        after: Option<ItemKey>,
    ) -> impl Iterator<Item = ItemKey> {
        let index = self.0.get_or_init(|| index(items));
        let own = index.range((seller, after.unwrap_or(ItemKey::MIN))..=(seller, ItemKey::MAX));
        own.map(|(_, key)| *key).filter(move |key| after != Some(*key))
    }
}

fn index(items: &DenseMap<ItemKey, Item>) -> BTreeSet<(u64, ItemKey)> {
    let mut offered = Vec::with_capacity(items.len());
    offered.extend(items.iter().filter(|(_, item)| item.is_offered()).map(|(key, item)| (item.seller, key)));
    offered.into_iter().collect()
}
