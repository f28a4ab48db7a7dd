//! Text search: the items that have every word of a query, by rank and then newest first.
//!
//! A rank depends on the item and the query alone, not on word frequencies, so cursors are stable under writes.

mod bulk;
mod index;
mod plan;
mod words;

use std::ops::{ControlFlow, RangeInclusive};

use agora_machine::DenseMap;

use super::keyword::{KeywordIndex, KeywordQuery};
use super::offsets::SEGMENT;
use super::posting::{descending, segments};
use super::ranked::Match;
use crate::rows::item::{Condition, Item, ItemKey};
pub use index::TextIndex;
use plan::{Plan, Rank, Term};

/// Rows that one query reads. Then it returns what it has, with a cursor, so that writes do not wait long.
const ROWS_MAX: usize = 65_536;
/// Analyzing a row's text costs about as much as reading this many rows.
const ANALYSIS_COST: usize = 3;

/// A text search, validated.
pub struct TextQuery {
    /// Its category and keywords only filter.
    pub base: KeywordQuery,
    pub text: String,
    pub price_cents: RangeInclusive<u64>,
    pub condition: Option<Condition>,
}

impl TextIndex {
    /// A page, and a cursor if there may be more.
    pub fn find(
        &self,
        index: &KeywordIndex,
        items: &DenseMap<ItemKey, Item>,
        query: &TextQuery,
    ) -> (Vec<ItemKey>, Option<Match>) {
        let lists = self.lists(items);
        let terms = Term::all_of(&query.text, lists);
        let ranks: &[Rank] = match terms.len() {
            1.. => &[Rank::Exact, Rank::InName, Rank::Whole, Rank::Prefix],
            0 if query.text.trim().is_empty() => &[Rank::Prefix],
            0 => &[],
        };
        let mut page = Page { index, items, query, keys: Vec::new(), last: None, rows_read: 0 };
        for (at, rank) in ranks.iter().enumerate() {
            if query.base.after.matched < *rank as u32 {
                continue;
            }
            let mut plan = Plan::new(lists, &terms, *rank);
            if plan.unindexed.len() == terms.len() {
                plan.require([&*index.all]);
            }
            if let Some(category) = query.base.category {
                plan.require(index.category(category));
            }
            if !query.base.keywords.is_empty() {
                plan.require(index.lists(&query.base.keywords));
            }
            let better = ranks[..at].last().map(|better| Plan::new(lists, &terms, *better));
            if page.fill(*rank as u32, plan, better.unwrap_or_default()).is_break() {
                return (page.keys, page.last);
            }
        }
        (page.keys, None)
    }
}

struct Page<'a> {
    index: &'a KeywordIndex,
    items: &'a DenseMap<ItemKey, Item>,
    query: &'a TextQuery,
    keys: Vec<ItemKey>,
    /// The last candidate that was taken or rejected.
    last: Option<Match>,
    rows_read: usize,
}

impl Page<'_> {
    /// Adds what matches `plan` but not `better`.
    fn fill(&mut self, rank: u32, mut plan: Plan<'_>, mut better: Plan<'_>) -> ControlFlow<()> {
        plan.optimize();
        better.optimize();
        let (index, before) = (self.index, self.query.base.after.bound(rank));
        for segment in segments(&[&index.all]).skip_while(|segment| *segment > before / SEGMENT) {
            let matches = plan.evaluate(segment);
            if matches.is_empty() {
                continue;
            }
            let matches = matches.difference(&better.evaluate(segment));
            let offer = |created| self.offer(Match { matched: rank, created }, &plan.unindexed);
            if !descending(segment, &matches, before).all(offer) {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    /// Returns whether to continue.
    fn offer(&mut self, candidate: Match, unindexed: &[&Term<'_>]) -> bool {
        let TextQuery { base, price_cents, condition, .. } = self.query;
        let passes = |item: &Item| {
            price_cents.contains(&item.price_cents)
                && condition.is_none_or(|condition| condition == item.condition)
                && unindexed.iter().all(|term| term.matches(item))
        };
        let passes_all = *price_cents == (0..=u64::MAX) && condition.is_none() && unindexed.is_empty();
        if let Some(key) = self.index.keys.get(&candidate.created)
            && (passes_all || self.items.get(key).is_some_and(passes))
        {
            if self.keys.len() == base.limit {
                return false;
            }
            self.keys.push(*key);
        }
        self.last = Some(candidate);
        self.rows_read += 1 + ANALYSIS_COST * unindexed.len();
        self.rows_read < ROWS_MAX
    }
}
