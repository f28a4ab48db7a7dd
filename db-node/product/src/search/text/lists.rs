//! The posting lists of the words of names, titles, keywords, tags and SKUs.

use std::collections::BTreeMap;
use std::ops::Bound;

use agora_machine::DenseMap;

use super::bulk::invert;
use super::terms::{Field, each_term};
use super::words::Word;
use crate::details::DetailsTable;
use crate::rows::details::Details;
use crate::rows::item::{Item, ItemKey};
use crate::search::posting::Posting;

#[derive(Debug, Default)]
pub struct Lists {
    /// By [`Field`]. Sorted, so that a prefix is a range.
    pub(super) words: [BTreeMap<Word, Posting>; 2],
    /// By the number of words in the title, or else in the name.
    pub lengths: BTreeMap<usize, Posting>,
}

#[derive(Clone, Copy, Debug)]
pub enum Change {
    Insert,
    Remove,
}

impl Lists {
    pub fn build(items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> Self {
        let (words, lengths) = invert(items, details);
        Lists { words, lengths }
    }

    pub fn change(&mut self, change: Change, item: &Item, details: Option<&Details>) {
        match change {
            Change::Insert => self.insert(item, details),
            Change::Remove => self.remove(item, details),
        }
    }

    fn insert(&mut self, item: &Item, details: Option<&Details>) {
        let Lists { words, lengths } = self;
        let length = each_term(item, details, |field, word| {
            words[field as usize].entry(word.into()).or_default().insert(item.created)
        });
        lengths.entry(length).or_default().insert(item.created);
    }

    fn remove(&mut self, item: &Item, details: Option<&Details>) {
        let Lists { words, lengths } = self;
        let length = each_term(item, details, |field, word| {
            if words[field as usize].get_mut(word).is_some_and(|list| list.remove(item.created)) {
                words[field as usize].remove(word);
            }
        });
        lengths.entry(length).or_default().remove(item.created);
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
