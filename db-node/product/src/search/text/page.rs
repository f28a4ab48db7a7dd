//! Fills a page from candidates in result order, within a budget of row reads.

use super::plan::Term;
use super::{Corpus, TextQuery};
use crate::rows::details::Details;
use crate::rows::item::ItemKey;

/// Rows that one query reads. Then it returns what it has, with a cursor, so that writes do not wait long.
const ROWS_MAX: usize = 65_536;
/// Analyzing a name and keywords costs about as much as reading this many rows.
const ANALYSIS_COST: usize = 3;
/// Analyzing this many bytes of details costs about as much as reading a row.
const ANALYZED_BYTES_PER_ROW: usize = 8;

/// `C` is a position in the results.
pub struct Page<'a, C> {
    corpus: Corpus<'a>,
    query: &'a TextQuery,
    pub keys: Vec<ItemKey>,
    /// The last candidate that was taken or rejected.
    pub last: Option<C>,
    rows_read: usize,
}

impl<'a, C> Page<'a, C> {
    pub fn new(corpus: Corpus<'a>, query: &'a TextQuery) -> Self {
        Page { corpus, query, keys: Vec::new(), last: None, rows_read: 0 }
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
        self.last = Some(position);
        self.rows_read += 1;
        self.rows_read < ROWS_MAX
    }

    fn passes(&mut self, key: ItemKey, unindexed: &[&Term<'_>]) -> bool {
        let TextQuery { price_cents, condition, .. } = self.query;
        if *price_cents == (0..=u64::MAX) && condition.is_none() && unindexed.is_empty() {
            return true;
        }
        self.corpus.items.get(&key).is_some_and(|item| {
            price_cents.contains(&item.price_cents)
                && condition.is_none_or(|condition| condition == item.condition)
                && unindexed.iter().all(|term| {
                    let details = self.corpus.details.get(key);
                    self.rows_read +=
                        ANALYSIS_COST + details.map_or(0, indexed_bytes) / ANALYZED_BYTES_PER_ROW;
                    term.matches(item, details)
                })
        })
    }
}

fn indexed_bytes(details: &Details) -> usize {
    details.tags.iter().chain([&details.title, &details.sku]).map(String::len).sum()
}
