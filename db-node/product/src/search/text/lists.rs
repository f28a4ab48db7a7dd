//! The posting lists of the words of names, titles, keywords, tags and SKUs.

use agora_machine::{DenseMap, SortedMap};

use super::bulk::invert;
use super::marks::{Mark, SHORT_PREFIX_BYTES, each_entry};
use super::terms::Field;
use super::words::Word;
use crate::details::DetailsTable;
use crate::rows::details::Details;
use crate::rows::item::{Item, ItemKey};
use crate::search::posting::Posting;

/// By [`Field`]. Sorted, so that a prefix is a range.
#[derive(Clone, Debug, Default)]
pub struct Lists(pub(super) [SortedMap<Word, Posting>; 3]);

#[derive(Clone, Copy, Debug)]
pub enum Change {
    Insert,
    Remove,
}

impl Lists {
    pub fn build(items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> Self {
        Lists(invert(items, details))
    }

    pub fn change(&mut self, change: Change, item: &Item, details: Option<&Details>) {
        each_entry(item, details, |field, word| {
            self.0[field as usize].update(word.into(), |list| match change {
                Change::Insert => {
                    list.insert(item.created);
                    true
                }
                Change::Remove => !list.remove(item.created),
            });
        });
    }

    pub fn of(&self, field: Field, forms: &[Word]) -> Vec<&Posting> {
        forms.iter().filter_map(|form| self.0[field as usize].get(form)).collect()
    }

    pub fn marked(&self, mark: Mark<'_>) -> Option<&Posting> {
        self.0[Field::Mark as usize].get(&mark.word())
    }

    /// Lists that together hold the items with a word that begins with a prefix.
    pub fn completing<'a>(&'a self, prefix: &str) -> Box<dyn Iterator<Item = &'a Posting> + 'a> {
        if prefix.len() <= SHORT_PREFIX_BYTES {
            return Box::new(self.marked(Mark::Prefix(prefix)).into_iter());
        }
        let range = Word::from(prefix)..=prefix.chars().chain([char::MAX]).collect();
        let fields = [Field::Name, Field::Keywords].map(|field| self.0[field as usize].range(range.clone()));
        Box::new(fields.into_iter().flatten().map(|(_, list)| list))
    }
}
