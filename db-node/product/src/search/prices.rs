//! The searchable items in order of price.

use std::ops::RangeInclusive;

use agora_machine::{DenseMap, SortedMap};
use agora_proto::limits::PRICE_MAX_CENTS;

use crate::rows::item::{Item, ItemKey};

const CREATED_BITS: u32 = 62;
const CREATED_MAX: u64 = (1 << CREATED_BITS) - 1;
const _: () = assert!(PRICE_MAX_CENTS + 1 < 1 << (96 - CREATED_BITS));

/// A price and a creation number, in that order. It takes 12 bytes, since every item has one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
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

    /// The keys of these prices.
    pub fn range(cents: &RangeInclusive<u64>) -> RangeInclusive<Self> {
        PriceKey::new(*cents.start(), 0)..=PriceKey::new(*cents.end(), u64::MAX)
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

/// No command depends on it, so it is outside the state's checksum.
#[derive(Clone, Debug, Default)]
pub struct PriceIndex(SortedMap<PriceKey>);

impl PriceIndex {
    pub fn build(items: &DenseMap<ItemKey, Item>) -> Self {
        PriceIndex(
            items
                .iter()
                .filter(|(_, item)| item.is_searchable())
                .map(|(_, item)| PriceKey::of(item))
                .collect(),
        )
    }

    pub fn range(
        &self,
        range: RangeInclusive<PriceKey>,
    ) -> impl DoubleEndedIterator<Item = PriceKey> + use<'_> {
        self.0.range(range).map(|(key, ())| *key)
    }

    pub fn insert(&mut self, item: &Item) {
        if item.is_searchable() {
            self.0.insert(PriceKey::of(item));
        }
    }

    pub fn remove(&mut self, item: &Item) {
        self.0.remove(PriceKey::of(item));
    }
}
