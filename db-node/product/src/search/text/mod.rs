//! Text search: the items that have every word of a query, by rank and then newest first.
//!
//! A rank depends on the item and the query alone, not on word frequencies, so cursors are stable under writes.

mod index;
mod list;
mod plan;
mod words;

use std::ops::{ControlFlow, RangeInclusive};

use agora_machine::DenseMap;

use super::members::{WORDS, descend};
use super::posting::{Posting, join, split};
use super::{Match, SearchIndex, Wanted};
use crate::item::{Condition, Item, ItemKey};
pub use index::TextIndex;
use list::Reader;
use plan::{Plan, Rank, Term};

/// Rows that one query reads. Then it returns what it has, with a cursor, so that writes do not wait long.
const ROWS_MAX: usize = 65_536;
/// Analyzing a row's text costs about as much as reading this many rows.
const ANALYSIS_COST: usize = 3;

/// A text search, validated.
pub struct TextQuery {
    pub wanted: Wanted,
    pub text: String,
    pub price_cents: RangeInclusive<u64>,
    pub condition: Option<Condition>,
}

impl SearchIndex {
    /// A page, and a cursor if there may be more.
    pub fn find_text(
        &self,
        items: &DenseMap<ItemKey, Item>,
        query: &TextQuery,
    ) -> (Vec<ItemKey>, Option<Match>) {
        let lists = self.text.lists(items);
        let terms = Term::all_of(&query.text, lists);
        let ranks: &[Rank] = match terms.len() {
            1.. => &[Rank::Exact, Rank::InName, Rank::Whole, Rank::Prefix],
            0 if query.text.trim().is_empty() => &[Rank::Prefix],
            0 => &[],
        };
        let mut page = Page { index: self, items, query, keys: Vec::new(), last: None, rows_read: 0 };
        for (at, rank) in ranks.iter().enumerate() {
            if query.wanted.after.is_some_and(|after| after.matched < *rank as u32) {
                continue;
            }
            let mut plan = Plan::new(lists, &terms, *rank);
            if plan.unindexed.len() == terms.len() {
                plan.require([reader(&self.all)]);
            }
            self.filter(&mut plan, &query.wanted);
            let better = ranks[..at].last().map(|better| Plan::new(lists, &terms, *better));
            if page.fill(*rank as u32, plan, better.unwrap_or_default()).is_break() {
                return (page.keys, page.last);
            }
        }
        (page.keys, None)
    }

    fn filter<'a>(&'a self, plan: &mut Plan<'a>, wanted: &Wanted) {
        if let Some(category) = wanted.category {
            plan.require(self.of_category(category).map(reader));
        }
        if !wanted.keywords.is_empty() {
            plan.require(self.keywords.get_many(&wanted.keywords.as_set()).into_iter().flatten().map(reader));
        }
    }
}

fn reader(posting: &Posting) -> Reader<'_> {
    Reader::Many(posting.newest_first())
}

struct Page<'a> {
    index: &'a SearchIndex,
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
        let after = self.query.wanted.after.filter(|after| after.matched == rank);
        let (start, low) = split(after.map_or(u64::MAX, |after| after.created));
        let (mut matches, mut excluded) = ([0; WORDS], [0; WORDS]);
        for (base, _) in self.index.all.newest_first() {
            if base > start || !plan.evaluate(base, &mut matches) {
                continue;
            }
            if better.evaluate(base, &mut excluded) {
                matches.iter_mut().zip(&excluded).for_each(|(word, other)| *word &= !other);
            }
            let offer = |low| self.offer(Match { matched: rank, created: join(base, low) }, &plan.unindexed);
            if !descend(&matches, (base == start).then_some(low), offer) {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    /// Returns whether to go on.
    fn offer(&mut self, candidate: Match, unindexed: &[&Term<'_>]) -> bool {
        let TextQuery { wanted, price_cents, condition, .. } = self.query;
        let passes = |item: &Item| {
            price_cents.contains(&item.price_cents)
                && condition.is_none_or(|condition| condition == item.condition)
                && unindexed.iter().all(|term| term.matches(item))
        };
        let passes_all = *price_cents == (0..=u64::MAX) && condition.is_none() && unindexed.is_empty();
        if let Some(key) = self.index.items.get(&candidate.created)
            && (passes_all || self.items.get(key).is_some_and(passes))
        {
            if self.keys.len() == wanted.limit {
                return false;
            }
            self.keys.push(*key);
        }
        self.last = Some(candidate);
        self.rows_read += 1 + ANALYSIS_COST * unindexed.len();
        self.rows_read < ROWS_MAX
    }
}
