//! A secondary index of offered items by seller.

use agora_machine::{DenseMap, SortedMap};

use crate::rows::item::{Item, ItemKey};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(4))]
struct Entry(u64, ItemKey);

#[derive(Clone, Debug, Default)]
pub struct BySeller(SortedMap<Entry>);

impl BySeller {
    pub fn build(items: &DenseMap<ItemKey, Item>) -> Self {
        let offered = items.iter().filter(|(_, item)| item.is_offered());
        BySeller(offered.map(|(key, item)| Entry(item.seller, key)).collect())
    }

    pub fn insert(&mut self, seller: u64, key: ItemKey) {
        self.0.insert(Entry(seller, key));
    }

    pub fn remove(&mut self, seller: u64, key: ItemKey) {
        self.0.remove(Entry(seller, key));
    }

    /// The seller's items that follow `after`, in key order.
    pub fn after(&self, seller: u64, after: Option<ItemKey>) -> impl Iterator<Item = ItemKey> {
        let own = self.0.range(Entry(seller, after.unwrap_or(ItemKey::MIN))..=Entry(seller, ItemKey::MAX));
        own.map(|(entry, ())| entry.1).filter(move |key| after != Some(*key))
    }
}
