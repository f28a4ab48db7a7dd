//! Which items are the same to their seller: equal in name, category, keywords, condition and price. Registering such an
//! item again adds to it.
//!
//! A price change may make two items the same. Both stay, because both ids are out in the world; what is registered from
//! then on is added to the one with the lower number, the older.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use agora_machine::{DenseMap, HashParts, Partitioned};

use crate::item::{Item, ItemKey};

/// The offered items by what makes them the same.
///
/// A clone knows none, and builds its index anew should it be asked: clones are mostly made to read their records.
#[derive(Debug, Default)]
pub struct SameItems {
    index: Option<Index>,
}

/// The hash of what an item is but for its price. It only finds candidates: no answer depends on it, and it is not
/// stored. So it may differ from process to process, and then nobody can make up thousands of items that have the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Likeness(u64);

/// An item as the index knows it, with its price in cents.
pub type Entry = (Likeness, u64, ItemKey);

type Items = DenseMap<ItemKey, Item>;

impl Clone for SameItems {
    fn clone(&self) -> Self {
        SameItems { index: None }
    }
}

/// All methods take the items as they are before the change that they are told of.
impl SameItems {
    /// Of these items; those that are not offered are left out.
    pub fn build(items: &Items) -> Self {
        SameItems { index: Some(Index::build(items)) }
    }

    fn index(&mut self, items: &Items) -> &mut Index {
        self.index.get_or_insert_with(|| Index::build(items))
    }

    pub fn insert(&mut self, items: &Items, entry: Entry) {
        self.index(items).insert(entry);
    }

    pub fn remove(&mut self, items: &Items, entry: Entry) {
        self.index(items).remove(entry);
    }

    pub fn reprice(&mut self, items: &Items, entry: Entry, price_cents: u64) {
        self.index(items).reprice(entry, price_cents);
    }

    /// The offered item that is the same as this one, which would be of that category.
    pub fn find(
        &mut self,
        items: &Items,
        likeness: Likeness,
        category: u32,
        wanted: &Item,
    ) -> Option<ItemKey> {
        self.index(items).lowest(likeness, wanted.price_cents, |key| {
            key.category == category && items.get(key).is_some_and(|item| are_same(item, wanted))
        })
    }
}

impl Likeness {
    /// Of an item in that category.
    pub fn of(category: u32, item: &Item) -> Self {
        // A sum, because the order of keywords makes no difference.
        let keywords = item.keywords.folded().map(|word| QUICK.hash_one(word)).fold(0, u64::wrapping_add);
        let numbers = [item.seller, u64::from(category) << 1 | item.condition as u64, keywords];
        Likeness(STRONG.hash_one((numbers, &item.name)))
    }
}

static STRONG: LazyLock<RandomState> = LazyLock::new(RandomState::new);
/// For what is hashed again by the strong one, so that nothing tells of its seed.
static QUICK: LazyLock<foldhash::quality::RandomState> = LazyLock::new(Default::default);

fn are_same(a: &Item, b: &Item) -> bool {
    (a.seller, a.price_cents, a.condition) == (b.seller, b.price_cents, b.condition)
        && a.name == b.name
        && (a.keywords == b.keywords || a.keywords.as_set() == b.keywords.as_set())
}

/// Items by their likeness. Almost each has one of its own, and then its price changes without a look into the large table; that a
/// seller can make any number of them alike costs nobody time.
#[derive(Debug, Default)]
struct Index {
    /// At most one item of each likeness, whatever its price.
    first: HashParts<(Likeness, ItemKey)>,
    /// Those that found their place there taken.
    others: BTreeSet<Entry>,
}

impl Index {
    fn build(items: &Items) -> Self {
        let mut offered = Partitioned::with_capacity(items.len());
        for (key, item) in items.iter().filter(|(_, item)| item.is_offered()) {
            let likeness = Likeness::of(key.category, item);
            offered.push(likeness.0, (likeness, key));
        }
        let mut others = BTreeSet::new();
        let first = offered.into_table(|part, (likeness, key)| {
            if part.find(likeness.0, |(other, _)| *other == likeness).is_none() {
                part.insert_unique(likeness.0, (likeness, key), |(other, _)| other.0);
            } else {
                others.extend(items.get(&key).map(|item| (likeness, item.price_cents, key)));
            }
        });
        Index { first, others }
    }

    fn first(&self, likeness: Likeness) -> Option<ItemKey> {
        self.first.of(likeness.0).find(likeness.0, |(other, _)| *other == likeness).map(|(_, key)| *key)
    }

    fn insert(&mut self, entry @ (likeness, _, key): Entry) {
        if self.first(likeness).is_some() {
            self.others.insert(entry);
        } else {
            self.first.of_mut(likeness.0).insert_unique(likeness.0, (likeness, key), |(other, _)| other.0);
        }
    }

    fn remove(&mut self, entry @ (likeness, _, key): Entry) {
        match self.first.of_mut(likeness.0).find_entry(likeness.0, |first| *first == (likeness, key)) {
            Ok(first) => drop(first.remove()),
            Err(_) => drop(self.others.remove(&entry)),
        }
    }

    fn reprice(&mut self, entry @ (likeness, _, key): Entry, price_cents: u64) {
        if self.others.remove(&entry) {
            self.others.insert((likeness, price_cents, key));
        }
    }

    /// The lowest key among the candidates for that likeness and price that are what is wanted.
    fn lowest(
        &self,
        likeness: Likeness,
        price_cents: u64,
        is_wanted: impl Fn(&ItemKey) -> bool,
    ) -> Option<ItemKey> {
        let others =
            self.others.range((likeness, price_cents, ItemKey::MIN)..=(likeness, price_cents, ItemKey::MAX));
        let other = others.map(|(.., key)| *key).find(&is_wanted);
        self.first(likeness).filter(&is_wanted).into_iter().chain(other).min()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_lowest_key_is_found_whatever_came_went_and_changed_its_price(
            steps in prop::collection::vec((1_u64..9, prop::option::of(1_u64..4)), 0..80),
        ) {
            let likeness = |key: &ItemKey| Likeness(key.number % 2);
            let (mut index, mut prices) = (Index::default(), BTreeMap::new());
            for (number, price) in steps {
                let key = ItemKey { category: 1, number };
                match (prices.remove(&key), price) {
                    (None, Some(new)) => index.insert((likeness(&key), new, key)),
                    (Some(old), Some(new)) => index.reprice((likeness(&key), old, key), new),
                    (Some(old), None) => index.remove((likeness(&key), old, key)),
                    (None, None) => {}
                }
                prices.extend(price.map(|price| (key, price)));
                for (wanted, price) in (0..2).flat_map(|hash| (1..4).map(move |price| (Likeness(hash), price))) {
                    // An item that is gone must not be asked about.
                    let is_wanted = |key: &ItemKey| likeness(key) == wanted && prices[key] == price;
                    prop_assert_eq!(index.lowest(wanted, price, is_wanted), prices.keys().copied().find(is_wanted));
                }
            }
        }
    }
}
