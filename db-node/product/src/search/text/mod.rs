//! Text search: the items that have every word of a query, by rank and then newest first, or by price.
//!
//! A rank depends on the item and the query alone, not on word frequencies, so cursors are stable under writes.

mod background;
mod bulk;
mod by_price;
mod index;
mod lists;
mod page;
mod plan;
mod terms;
mod words;

use std::ops::{ControlFlow, RangeInclusive};

use agora_machine::DenseMap;

use super::SearchIndex;
use super::keyword::KeywordQuery;
use super::offsets::SEGMENT;
use super::posting::{descending, segments};
use super::ranked::Match;
use crate::details::DetailsTable;
use crate::rows::item::{Condition, Item, ItemKey};
pub use index::TextIndex;
use lists::Lists;
use page::Page;
pub use plan::TextFilter;
use plan::{Plan, Rank, Terms};

/// A text search, validated.
pub struct TextQuery {
    /// Its category and keywords only filter.
    pub base: KeywordQuery,
    pub text: String,
    pub price_cents: RangeInclusive<u64>,
    pub condition: Option<Condition>,
}

/// The items, and their indexes.
#[derive(Clone, Copy)]
pub struct Corpus<'a> {
    pub index: &'a SearchIndex,
    pub items: &'a DenseMap<ItemKey, Item>,
    pub details: &'a DetailsTable,
}

impl<'a> Corpus<'a> {
    /// A page by rank, and a cursor if there may be more.
    pub fn find(self, query: &TextQuery) -> (Vec<ItemKey>, Option<Match>) {
        let Some(terms) = self.terms(query) else { return (Vec::new(), None) };
        let ranks: &[Rank] = match terms.words.len() {
            0 => &[Rank::Prefix],
            1.. => &[Rank::Exact, Rank::InName, Rank::Whole, Rank::Prefix],
        };
        let mut page = Page::new(self, query);
        for (at, rank) in ranks.iter().enumerate() {
            if query.base.after.matched < *rank as u32 {
                continue;
            }
            let plan = self.plan(query, &terms, *rank);
            let better = ranks[..at].last().map(|better| Plan::new(self.lists(), &terms, *better));
            if self
                .fill(&mut page, query.base.after, *rank as u32, plan, better.unwrap_or_default())
                .is_break()
            {
                return (page.keys, page.last);
            }
        }
        (page.keys, None)
    }

    /// Adds what matches `plan` but not `better`.
    fn fill(
        self,
        page: &mut Page<'_, Match>,
        after: Match,
        rank: u32,
        mut plan: Plan<'_>,
        mut better: Plan<'_>,
    ) -> ControlFlow<()> {
        plan.optimize();
        better.optimize();
        let before = after.bound(rank);
        for segment in segments(&[&self.index.keywords.all]).skip_while(|segment| *segment > before / SEGMENT)
        {
            let matches = plan.evaluate(segment);
            if matches.is_empty() {
                continue;
            }
            let matches = matches.difference(&better.evaluate(segment));
            let offer = |created| page.offer(created, Match { matched: rank, created }, &plan.unindexed);
            if !descending(segment, &matches, before).all(offer) {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    fn lists(self) -> &'a Lists {
        self.index.text.lists(self.items, self.details)
    }

    /// `None` for a text without words, which matches nothing. A blank one matches everything.
    fn terms(self, query: &TextQuery) -> Option<Terms<'a>> {
        let terms = Terms::of(&query.text, self.lists());
        (!terms.words.is_empty() || query.text.trim().is_empty()).then_some(terms)
    }

    /// For the items of at least this rank that have the query's category and one of its keywords.
    fn plan(self, query: &TextQuery, terms: &'a Terms<'a>, rank: Rank) -> Plan<'a> {
        let (index, mut plan) = (&self.index.keywords, Plan::new(self.lists(), terms, rank));
        if plan.unindexed.len() == terms.words.len() {
            plan.require([&*index.all]);
        }
        if let Some(category) = query.base.category {
            plan.require(index.category(category));
        }
        if !query.base.keywords.is_empty() {
            plan.require(index.lists(&query.base.keywords));
        }
        plan
    }
}
