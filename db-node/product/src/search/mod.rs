//! Keyword search and text search, each over an inverted index, and an index by price.
//!
//! The text index has all offered items, and the others only the *searchable* ones, which are shown and in stock. An
//! item's document id is its creation number, which
//! never changes and also breaks ties in the ranking, so cursors are stable under inserts and removals.

mod keyword;
mod offsets;
mod posting;
mod prices;
mod ranked;
#[cfg(test)]
mod tests;
mod text;

use agora_machine::DenseMap;

use crate::details::DetailsTable;
use crate::rows::details::Details;
use crate::rows::item::{Item, ItemKey};
use keyword::KeywordIndex;
pub use keyword::KeywordQuery;
use prices::PriceIndex;
pub use prices::PriceKey;
pub use ranked::Match;
use text::{Change, TextIndex};
pub use text::{Corpus, TextQuery};

#[derive(Clone, Debug, Default)]
pub struct SearchIndex {
    pub keywords: KeywordIndex,
    pub text: TextIndex,
    pub prices: PriceIndex,
}

impl SearchIndex {
    /// Fails with an item whose creation number is not unique. The text index comes last, since it may be finished
    /// in the background.
    pub fn build(items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> Result<Self, ItemKey> {
        let (keywords, prices) = (KeywordIndex::build(items)?, PriceIndex::build(items));
        Ok(SearchIndex { keywords, prices, text: TextIndex::build(items, details) })
    }

    /// Follows a change of the item's stock or listing.
    pub fn update(&mut self, key: ItemKey, was_searchable: bool, item: &Item) {
        match (was_searchable, item.is_searchable()) {
            (false, true) => {
                self.keywords.insert(key, item);
                self.prices.insert(item);
            }
            (true, false) => self.hide(key, item),
            _ => {}
        }
    }

    /// Adds an offered item.
    pub fn insert(&mut self, key: ItemKey, item: &Item, details: Option<&Details>) {
        self.keywords.keys.insert(item.created, key);
        self.text.change(Change::Insert, item, details);
        self.update(key, false, item);
    }

    pub fn remove(&mut self, key: ItemKey, item: &Item, details: Option<&Details>) {
        self.keywords.keys.remove(&item.created);
        self.text.change(Change::Remove, item, details);
        self.hide(key, item);
    }

    fn hide(&mut self, key: ItemKey, item: &Item) {
        self.keywords.remove(key, item);
        self.prices.remove(item);
    }
}
