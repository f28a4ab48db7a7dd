//! The index of a state that was just loaded, built in one go, which is several times quicker than item by item.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use agora_machine::DenseMap;

use super::SearchIndex;
use super::posting::{Posting, Tag};
use super::vocabulary::{Keyword, Vocabulary};
use crate::item::{Item, ItemKey};

/// The index over those of these items that are shown.
///
/// # Errors
/// An item that has another one's place in the order of creation.
pub fn build(items: &DenseMap<ItemKey, Item>) -> Result<SearchIndex, ItemKey> {
    // Keywords are the most work by far, so they have a thread to themselves.
    std::thread::scope(|scope| {
        let keywords = scope.spawn(|| by_keyword(items));
        let index = by_age(items);
        let keywords = keywords.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok(SearchIndex { keywords, ..index? })
    })
}

/// An index without keywords.
fn by_age(items: &DenseMap<ItemKey, Item>) -> Result<SearchIndex, ItemKey> {
    let mut by_age = Vec::with_capacity(items.len());
    let mut categories: BTreeMap<u32, Vec<(u64, Tag)>> = BTreeMap::new();
    for (key, item) in items.iter() {
        by_age.push((item.created, key.number, key.category, item.is_shown()));
        if item.is_shown() {
            categories.entry(key.category).or_default().push((item.created, Tag::of(key.category)));
        }
    }
    by_age.sort_unstable_by_key(|(created, ..)| *created);
    if let Some(&[_, (_, number, category, _)]) = by_age.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(ItemKey { category, number });
    }
    by_age.retain(|(.., is_shown)| *is_shown);
    let mut index = SearchIndex {
        all: Posting::of(
            by_age.iter().map(|(created, _, category, _)| (*created, Tag::of(*category))).collect(),
        ),
        categories: categories
            .into_iter()
            .map(|(key, members)| (key, Arc::new(Posting::of(members))))
            .collect(),
        ..SearchIndex::default()
    };
    let keys =
        by_age.into_iter().map(|(created, number, category, _)| (created, ItemKey { category, number }));
    index.items.extend(keys);
    Ok(index)
}

/// Creation numbers are gathered first and made posting lists of afterwards, one after the other: to go back and forth between all
/// lists would take three times as long, waiting for memory.
fn by_keyword(items: &DenseMap<ItemKey, Item>) -> Vocabulary {
    // A quick hash will do: the words were chosen before its seed was.
    let mut keywords: HashMap<Keyword, Vec<(u64, Tag)>, foldhash::fast::RandomState> = HashMap::default();
    for (key, item) in items.iter().filter(|(_, item)| item.is_shown()) {
        let member = (item.created, Tag::of(key.category));
        for keyword in item.keywords.lower_case() {
            match keywords.get_mut(&*keyword) {
                Some(members) => members.push(member),
                None => drop(keywords.insert(Keyword::from_str(&keyword), vec![member])),
            }
        }
    }
    let mut vocabulary = Vocabulary::default();
    keywords.into_iter().for_each(|(word, members)| vocabulary.insert(word, Posting::of(members)));
    vocabulary
}
