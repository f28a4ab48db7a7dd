//! The inverted index over categories and whole keywords. It clones in constant time.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use agora_machine::{DenseMap, Record};
use foldhash::fast::RandomState;
use smallstr::SmallString;

use super::posting::Posting;
use super::ranked::{Match, top_k};
use crate::rows::item::{Item, ItemKey};
use crate::rows::keywords::Keywords;

/// A folded keyword.
type Keyword = SmallString<[u8; 16]>;
/// No list is empty.
type Lists<K> = imbl::HashMap<K, Arc<Posting>>;

/// A keyword search, validated.
pub struct KeywordQuery {
    pub category: Option<u32>,
    pub keywords: Keywords,
    pub after: Match,
    pub limit: usize,
}

#[derive(Clone, Debug, Default)]
pub struct KeywordIndex {
    pub all: Arc<Posting>,
    categories: Lists<u32>,
    keywords: Lists<Keyword>,
    /// All offered items, by creation number.
    pub keys: DenseMap<u64, ItemKey>,
}

impl KeywordIndex {
    /// Bulk load. Fails with an item whose creation number is not unique.
    pub fn build(items: &DenseMap<ItemKey, Item>) -> Result<Self, ItemKey> {
        let mut categories = HashMap::<_, Vec<_>, _>::default();
        let mut keywords = HashMap::<_, Vec<_>, _>::default();
        let mut by_age = Vec::with_capacity(items.len());
        for (key, item) in items.iter() {
            by_age.push((item.created, key, item.is_offered(), item.is_searchable()));
            if item.is_searchable() {
                categories.entry(key.category).or_default().push(item.created);
                for keyword in item.keywords.folded() {
                    keywords.entry(keyword[..].into()).or_default().push(item.created);
                }
            }
        }
        by_age.sort_unstable_by_key(|(created, ..)| *created);
        if let Some(pair) = by_age.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(pair[1].1);
        }
        let all = Posting::from_sorted(&Vec::from_iter(
            by_age.iter().filter(|(.., is_searchable)| *is_searchable).map(|(created, ..)| *created),
        ));
        let mut keys = DenseMap::default();
        keys.extend(
            by_age
                .into_iter()
                .filter_map(|(created, key, is_offered, _)| is_offered.then_some((created, key))),
        );
        Ok(KeywordIndex {
            all: all.into(),
            categories: into_lists(categories),
            keywords: into_lists(keywords),
            keys,
        })
    }

    pub fn insert(&mut self, key: ItemKey, item: &Item) {
        Arc::make_mut(&mut self.all).insert(item.created);
        Arc::make_mut(self.categories.entry(key.category).or_default()).insert(item.created);
        for keyword in item.keywords.folded() {
            Arc::make_mut(self.keywords.entry(keyword[..].into()).or_default()).insert(item.created);
        }
    }

    pub fn remove(&mut self, key: ItemKey, item: &Item) {
        let empties = |list: &mut Arc<Posting>| Arc::make_mut(list).remove(item.created);
        empties(&mut self.all);
        if self.categories.get_mut(&key.category).is_some_and(empties) {
            self.categories.remove(&key.category);
        }
        for keyword in item.keywords.folded() {
            if self.keywords.get_mut(&*keyword).is_some_and(empties) {
                self.keywords.remove(&*keyword);
            }
        }
    }

    /// The searchable items, by creation number.
    pub fn searchable(&self) -> impl Iterator<Item = (u64, &ItemKey)> {
        self.keys.iter().filter(|(created, _)| self.all.contains(*created))
    }

    pub fn category(&self, category: u32) -> Option<&Posting> {
        self.categories.get(&category).map(Arc::as_ref)
    }

    /// The lists of the keywords that any item has.
    pub fn lists(&self, keywords: &Keywords) -> Vec<&Posting> {
        keywords.folded().filter_map(|keyword| self.keywords.get(&*keyword)).map(Arc::as_ref).collect()
    }

    /// A page, and a cursor if there are more results.
    pub fn find(&self, query: &KeywordQuery) -> (Vec<ItemKey>, Option<Match>) {
        let category = match query.category.map(|category| self.category(category)) {
            Some(None) => return (Vec::new(), None),
            list => list.flatten(),
        };
        // One extra result tells whether another page follows.
        let matches = if query.keywords.is_empty() {
            let newest = category.unwrap_or(&self.all).newest(query.after.bound(0), query.limit + 1);
            newest.into_iter().map(|created| Match { matched: 0, created }).collect()
        } else {
            top_k(category, &self.lists(&query.keywords), query.after, query.limit + 1)
        };
        let next = (matches.len() > query.limit).then(|| matches[query.limit - 1]);
        let created: Vec<_> = matches.iter().take(query.limit).map(|found| found.created).collect();
        (self.keys.get_many(&created).into_iter().flatten().copied().collect(), next)
    }

    /// The index's part of the state checksum. Replicas of different builds compare it, so it must not change.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let categories =
            sorted(&self.categories).map(|(category, list)| record(&category.to_be_bytes(), list));
        let keywords = sorted(&self.keywords).map(|(keyword, list)| record(keyword.as_bytes(), list));
        let keys = self.searchable().map(|(created, key)| Record {
            key: created.to_be_bytes().to_vec().into(),
            value: [u64::from(key.category), key.number].map(u64::to_be_bytes).concat().into(),
        });
        std::iter::once(record(b"", &self.all)).chain(categories).chain(keywords).chain(keys)
    }
}

fn into_lists<K: Clone + Eq + Hash>(unsorted: HashMap<K, Vec<u64>, RandomState>) -> Lists<K> {
    let lists = unsorted.into_iter().map(|(key, mut numbers)| {
        numbers.sort_unstable();
        numbers.dedup();
        (key, Arc::new(Posting::from_sorted(&numbers)))
    });
    lists.collect()
}

fn sorted<K: Ord>(lists: &Lists<K>) -> impl Iterator<Item = (&K, &Arc<Posting>)> {
    let mut sorted: Vec<_> = lists.iter().collect();
    sorted.sort_unstable_by_key(|(key, _)| *key);
    sorted.into_iter()
}

fn record(key: &[u8], list: &Posting) -> Record {
    let numbers = list.newest(u64::MAX, usize::MAX);
    Record { key: key.to_vec().into(), value: numbers.into_iter().flat_map(u64::to_be_bytes).collect() }
}
