//! Text search: the items that have every word of a query, by rank and then newest first, or by price or id.
//!
//! A rank depends on the item and the query alone, not on word frequencies, so cursors are stable under writes.

mod background;
mod bulk;
mod index;
mod lists;
mod marks;
mod ordered;
mod page;
mod plan;
mod terms;
mod words;

use std::ops::{ControlFlow, RangeInclusive};

use agora_machine::DenseMap;

use super::SearchIndex;
use super::keyword::KeywordQuery;
use super::offsets::SEGMENT;
use super::posting::{Posting, descending, segments};
use super::prices::PriceKey;
use super::ranked::Match;
use crate::details::DetailsTable;
use crate::rows::item::{Condition, Item, ItemKey};
pub use index::TextIndex;
pub use lists::Change;
use lists::Lists;
use marks::Mark;
use page::Page;
use plan::{Plan, Rank, Terms};

/// Up to this many items are quicker to sort than to find by a walk.
const FEW: usize = 8_192;

/// A text search, validated.
pub struct TextQuery {
    /// Its category and keywords only filter.
    pub base: KeywordQuery,
    pub text: String,
    pub price_cents: RangeInclusive<u64>,
    pub condition: Option<Condition>,
    /// Searches all items of this seller, instead of the searchable ones of any.
    pub seller: Option<u64>,
}

/// The items, and their indexes.
pub struct Corpus<'a> {
    index: &'a SearchIndex,
    lists: Lists,
    items: &'a DenseMap<ItemKey, Item>,
    details: &'a DetailsTable,
}

impl<'a> Corpus<'a> {
    pub fn new(
        index: &'a SearchIndex,
        items: &'a DenseMap<ItemKey, Item>,
        details: &'a DetailsTable,
    ) -> Self {
        Corpus { index, lists: index.text.lists(items, details), items, details }
    }

    /// A page by rank, and a cursor if there may be more.
    pub fn find(&self, query: &TextQuery) -> (Vec<ItemKey>, Option<Match>) {
        let Some(terms) = self.terms(query) else { return (Vec::new(), None) };
        let ranks: &[Rank] = match terms.words.len() {
            0 => &[Rank::Prefix],
            1.. => &[Rank::Exact, Rank::InName, Rank::Whole, Rank::Prefix],
        };
        let (mut page, priced) = (Page::new(self, query), self.priced(query));
        for (at, rank) in ranks.iter().enumerate() {
            if query.base.after.matched < *rank as u32 {
                continue;
            }
            let mut plan = self.plan(query, &terms, *rank);
            priced.iter().for_each(|list| plan.require([list]));
            let better = ranks[..at].last().map(|better| Plan::new(&self.lists, &terms, *better));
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
        &self,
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

    /// The items within the query's prices, if they are few. Otherwise the rows soon show a page of them.
    fn priced(&self, query: &TextQuery) -> Option<Posting> {
        let range = (query.price_cents != (0..=u64::MAX)).then(|| PriceKey::range(&query.price_cents))?;
        let created = Vec::from_iter(self.index.prices.range(range).take(FEW + 1).map(PriceKey::created));
        (created.len() <= FEW).then(|| Posting::from_unsorted(created))
    }

    /// The items that the query may return.
    fn scope(&self, query: &TextQuery) -> Option<&Posting> {
        query.seller.map_or(Some(&self.index.keywords.all), |seller| self.lists.marked(Mark::Seller(seller)))
    }

    /// `None` for a text without words, which matches nothing. A blank one matches everything.
    fn terms(&self, query: &TextQuery) -> Option<Terms<'_>> {
        let terms = Terms::of(&query.text, &self.lists);
        (!terms.words.is_empty() || query.text.trim().is_empty()).then_some(terms)
    }

    /// For the items of at least this rank that pass the query's filters, other than its prices.
    fn plan<'q>(&'q self, query: &TextQuery, terms: &'q Terms<'q>, rank: Rank) -> Plan<'q> {
        let (index, mut plan) = (&self.index.keywords, Plan::new(&self.lists, terms, rank));
        plan.require(self.scope(query));
        if let Some(condition) = query.condition {
            plan.require(self.lists.marked(Mark::Condition(condition)));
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
