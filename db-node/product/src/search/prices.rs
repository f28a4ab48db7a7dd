//! The searchable items in order of price.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use agora_machine::DenseMap;
use agora_proto::limits::PRICE_MAX_CENTS;

use crate::rows::item::{Item, ItemKey};

const CREATED_BITS: u32 = 62;
const CREATED_MAX: u64 = (1 << CREATED_BITS) - 1;
const _: () = assert!(PRICE_MAX_CENTS + 1 < 1 << (96 - CREATED_BITS));

/// A price and a creation number, in that order. It takes 12 bytes, since every item has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PriceKey([u32; 3]);

impl PriceKey {
    /// Values beyond those of any item saturate.
    pub fn new(price_cents: u64, created: u64) -> Self {
        let (price_cents, created) = (price_cents.min(PRICE_MAX_CENTS + 1), created.min(CREATED_MAX));
        let bits = u128::from(price_cents) << CREATED_BITS | u128::from(created);
        PriceKey([(bits >> 64) as u32, (bits >> 32) as u32, bits as u32])
    }

    pub fn of(item: &Item) -> Self {
        PriceKey::new(item.price_cents, item.created)
    }

    pub fn price_cents(self) -> u64 {
        (self.bits() >> CREATED_BITS) as u64
    }

    pub fn created(self) -> u64 {
        self.bits() as u64 & CREATED_MAX
    }

    fn bits(self) -> u128 {
        self.0.iter().fold(0, |bits, word| bits << 32 | u128::from(*word))
    }
}

/// No command depends on it, so it is outside the state's checksum. A clone rebuilds it on first use.
#[derive(Debug)]
pub struct PriceIndex(OnceLock<BTreeSet<PriceKey>>);

impl Default for PriceIndex {
    fn default() -> Self {
        PriceIndex(BTreeSet::new().into())
    }
}

impl Clone for PriceIndex {
    fn clone(&self) -> Self {
        PriceIndex(OnceLock::new())
    }
}

impl PriceIndex {
    pub fn build(items: &DenseMap<ItemKey, Item>) -> Self {
        PriceIndex(index(items).into())
    }

    pub fn keys(&self, items: &DenseMap<ItemKey, Item>) -> &BTreeSet<PriceKey> {
        self.0.get_or_init(|| index(items))
    }

    pub fn insert(&mut self, item: &Item) {
        if let Some(keys) = self.0.get_mut().filter(|_| item.is_searchable()) {
            keys.insert(PriceKey::of(item));
        }
    }

    pub fn remove(&mut self, item: &Item) {
        if let Some(keys) = self.0.get_mut() {
            keys.remove(&PriceKey::of(item));
        }
    }
}

fn index(items: &DenseMap<ItemKey, Item>) -> BTreeSet<PriceKey> {
    items.iter().filter(|(_, item)| item.is_searchable()).map(|(_, item)| PriceKey::of(item)).collect()
}
