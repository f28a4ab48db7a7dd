//! Fills a page from candidates in result order, within a budget.

use super::plan::Term;
use super::terms::each_term;
use super::{Corpus, TextQuery};
use crate::rows::details::Details;
use crate::rows::item::{Item, ItemKey};

/// What one page may cost, a millisecond or two. Then it ends with a cursor, even if it is empty.
const BUDGET: usize = 131_072;
/// The costs of passing over an index entry, of reading a row, and of analyzing one byte of text.
pub const ENTRY_COST: usize = 1;
pub const ROW_COST: usize = 8;
const BYTE_COST: usize = 4;

/// `C` is a position in the results.
pub struct Page<'a, C> {
    corpus: &'a Corpus<'a>,
    query: &'a TextQuery,
    pub keys: Vec<ItemKey>,
    /// The last candidate that was taken or rejected.
    pub last: Option<C>,
    spent: usize,
}

impl<'a, C> Page<'a, C> {
    pub fn new(corpus: &'a Corpus<'a>, query: &'a TextQuery) -> Self {
        Page { corpus, query, keys: Vec::new(), last: None, spent: 0 }
    }

    /// Takes an item if it passes the filters that have no index. Returns whether to continue.
    pub fn offer(&mut self, created: u64, position: C, unindexed: &[&Term<'_>]) -> bool {
        if let Some(key) = self.corpus.index.keywords.keys.get(&created)
            && self.passes(*key, unindexed)
        {
            if self.keys.len() == self.query.base.limit {
                return false;
            }
            self.keys.push(*key);
        }
        self.skip(position, ROW_COST)
    }

    /// Passes over an item that is no candidate. Returns whether to continue.
    pub fn skip(&mut self, position: C, cost: usize) -> bool {
        self.last = Some(position);
        self.spent += cost;
        self.spent < BUDGET
    }

    fn passes(&mut self, key: ItemKey, unindexed: &[&Term<'_>]) -> bool {
        let (Corpus { items, details, .. }, prices) = (self.corpus, &self.query.price_cents);
        (*prices == (0..=u64::MAX) && unindexed.is_empty())
            || items.get(&key).is_some_and(|item| {
                prices.contains(&item.price_cents)
                    && (unindexed.is_empty() || self.has_all(item, details.get(key), unindexed))
            })
    }

    fn has_all(&mut self, item: &Item, details: Option<&Details>, terms: &[&Term<'_>]) -> bool {
        let mut missing = terms.to_vec();
        let texts = details.iter().flat_map(|it| it.tags.iter().chain([&it.title, &it.sku]));
        let texts = texts.map(String::as_str).chain(item.keywords.iter()).chain([item.name.as_str()]);
        self.spent += BYTE_COST * texts.map(|text| 1 + text.len()).sum::<usize>();
        each_term(item, details, |_, word| {
            self.spent += missing.len();
            missing.retain(|term| !term.matches(word));
        });
        missing.is_empty()
    }
}
