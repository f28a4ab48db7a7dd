//! A secondary index of offered items by seller.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use agora_machine::DenseMap;

use crate::rows::item::{Item, ItemKey};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(4))]
struct Entry(u64, ItemKey);

/// Not a persistent set, which has no bulk load and would slow startup. Clones mostly serve snapshots, so
/// they rebuild it on first use.
#[derive(Debug)]
pub struct BySeller(OnceLock<BTreeSet<Entry>>);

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
    pub fn build(items: &DenseMap<ItemKey, Item>) -> Self {
        BySeller(index(items).into())
    }

    pub fn insert(&mut self, seller: u64, key: ItemKey) {
        if let Some(index) = self.0.get_mut() {
            index.insert(Entry(seller, key));
        }
    }

    pub fn remove(&mut self, seller: u64, key: ItemKey) {
        if let Some(index) = self.0.get_mut() {
            index.remove(&Entry(seller, key));
        }
    }

    /// The seller's items that follow `after`, in key order.
    pub fn after(
        &self,
        items: &DenseMap<ItemKey, Item>,
        seller: u64,
        after: Option<ItemKey>,
    ) -> impl Iterator<Item = ItemKey> {
        let index = self.0.get_or_init(|| index(items));
        let own = index.range(Entry(seller, after.unwrap_or(ItemKey::MIN))..=Entry(seller, ItemKey::MAX));
        own.map(|entry| entry.1).filter(move |key| after != Some(*key))
    }
}

fn index(items: &DenseMap<ItemKey, Item>) -> BTreeSet<Entry> {
    let mut offered = Vec::with_capacity(items.len());
    offered.extend(
        items.iter().filter(|(_, item)| item.is_offered()).map(|(key, item)| Entry(item.seller, key)),
    );
    offered.into_iter().collect()
}
