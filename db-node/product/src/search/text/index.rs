//! The inverted index over the words of names and keywords.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::OnceLock;

use agora_machine::{DenseMap, prefetch};
use foldhash::fast::RandomState;

use super::words::{Word, each_variant, each_word};
use crate::rows::item::{Item, ItemKey};
use crate::search::posting::Posting;

/// Rows lie in the order of their categories, so a build fetches this many ahead.
const PREFETCHED: usize = 8;

/// No command depends on it, so it is outside the state's checksum. A clone rebuilds it on first use.
#[derive(Debug)]
pub struct TextIndex(OnceLock<Lists>);

#[derive(Debug, Default)]
pub struct Lists {
    /// By [`Field`]. Sorted, so that a prefix is a range.
    words: [BTreeMap<Word, Posting>; 2],
    /// By the number of words in the name.
    pub lengths: BTreeMap<usize, Posting>,
}

#[derive(Clone, Copy)]
pub enum Field {
    Name,
    Keywords,
}

/// Visits the words of an item, and returns how many its name has.
pub fn each_term(item: &Item, mut visit: impl FnMut(Field, &str)) -> usize {
    let mut length = 0;
    each_word(&item.name, |word| {
        length += 1;
        visit(Field::Name, word);
    });
    each_variant(&item.name, |word| visit(Field::Name, word));
    for keyword in item.keywords.iter() {
        each_word(keyword, |word| visit(Field::Keywords, word));
        each_variant(keyword, |word| visit(Field::Keywords, word));
    }
    length
}

impl Default for TextIndex {
    fn default() -> Self {
        TextIndex(Lists::default().into())
    }
}

impl Clone for TextIndex {
    fn clone(&self) -> Self {
        TextIndex(OnceLock::new())
    }
}

impl TextIndex {
    pub fn build(items: &DenseMap<ItemKey, Item>) -> Self {
        TextIndex(Lists::build(items).into())
    }

    pub fn lists(&self, items: &DenseMap<ItemKey, Item>) -> &Lists {
        self.0.get_or_init(|| Lists::build(items))
    }

    pub fn insert(&mut self, item: &Item) {
        let Some(Lists { words, lengths }) = self.0.get_mut() else { return };
        let length = each_term(item, |field, word| {
            words[field as usize].entry(word.into()).or_default().insert(item.created)
        });
        lengths.entry(length).or_default().insert(item.created);
    }

    pub fn remove(&mut self, item: &Item) {
        let Some(Lists { words, lengths }) = self.0.get_mut() else { return };
        let length = each_term(item, |field, word| {
            if words[field as usize].get_mut(word).is_some_and(|list| list.remove(item.created)) {
                words[field as usize].remove(word);
            }
        });
        lengths.entry(length).or_default().remove(item.created);
    }
}

impl Lists {
    /// In order of age, so that each list is only appended to.
    fn build(items: &DenseMap<ItemKey, Item>) -> Self {
        let mut rows: Vec<_> = items
            .iter()
            .filter(|(_, item)| item.is_searchable())
            .map(|(_, item)| (item.created, item))
            .collect();
        rows.sort_unstable_by_key(|(created, _)| *created);
        let mut words: [HashMap<Word, Posting, RandomState>; 2] = Default::default();
        let mut lengths = BTreeMap::<_, Posting>::new();
        let mut ahead = rows.iter().skip(PREFETCHED);
        for &(created, item) in &rows {
            ahead.next().inspect(|(_, later)| prefetch(*later));
            let length = each_term(item, |field, word| {
                words[field as usize].entry(word.into()).or_default().insert(created)
            });
            lengths.entry(length).or_default().insert(created);
        }
        Lists { words: words.map(BTreeMap::from_iter), lengths }
    }

    pub fn of(&self, field: Field, forms: &[Word]) -> Vec<&Posting> {
        forms.iter().filter_map(|form| self.words[field as usize].get(form)).collect()
    }

    /// The lists of the longer words that begin with a prefix.
    pub fn completing<'a>(&'a self, prefix: &str) -> impl Iterator<Item = &'a Posting> {
        self.words.iter().flat_map(move |words| {
            let later = words.range::<str, _>((Bound::Excluded(prefix), Bound::Unbounded));
            later.take_while(move |(word, _)| word.starts_with(prefix)).map(|(_, list)| list)
        })
    }
}
