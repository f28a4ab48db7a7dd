//! Search in order of price.
//!
//! A few matches are read and sorted. Many are dense enough that a walk along the price index soon finds a page of
//! them. Both give the same order, so a cursor stays valid when the choice changes.

use std::collections::{BTreeMap, BTreeSet};

use agora_machine::Order;

use super::page::Page;
use super::plan::Rank;
use super::{Corpus, TextQuery};
use crate::rows::item::ItemKey;
use crate::search::offsets::SEGMENT;
use crate::search::posting::{descending, segments};
use crate::search::prices::PriceKey;

/// Up to this many matches are sorted.
const SORTED_MAX: usize = 8_192;
/// Entries of the price index that one query reads.
const STEPS_MAX: usize = 262_144;

impl Corpus<'_> {
    /// A page, and a cursor if there may be more. Equal prices are ordered by creation, in the same direction.
    pub(crate) fn find_by_price(
        self,
        query: &TextQuery,
        order: Order,
        after: Option<PriceKey>,
    ) -> (Vec<ItemKey>, Option<PriceKey>) {
        let Some(terms) = self.terms(query) else { return (Vec::new(), None) };
        let mut plan = self.plan(query, &terms, Rank::Prefix);
        plan.optimize();
        let all = [&*self.index.keywords.all];
        let matches: BTreeMap<_, _> =
            segments(&all).map(|segment| (segment, plan.evaluate(segment))).collect();
        let few;
        let sorted = if matches.values().map(|set| set.len()).sum::<usize>() <= SORTED_MAX {
            few = self.sort(matches.iter().flat_map(|(segment, set)| descending(*segment, set, u64::MAX)));
            &few
        } else {
            self.index.prices.keys(self.items)
        };
        let mut page = Page::new(self, query);
        for (key, steps) in following(sorted, query, order, after).zip(1..) {
            let created = key.created();
            if !matches.get(&(created / SEGMENT)).is_some_and(|set| set.contains((created % SEGMENT) as u32))
            {
                page.last = Some(key);
            } else if !page.offer(created, key, &plan.unindexed) {
                return (page.keys, page.last);
            }
            if steps == STEPS_MAX {
                return (page.keys, page.last);
            }
        }
        (page.keys, None)
    }

    fn sort(self, created: impl Iterator<Item = u64>) -> BTreeSet<PriceKey> {
        let keys = self.index.keywords.keys.get_many(&Vec::from_iter(created));
        let keys: Vec<_> = keys.into_iter().flatten().copied().collect();
        self.items.get_many(&keys).into_iter().flatten().map(PriceKey::of).collect()
    }
}

/// The keys within the query's prices that follow `after`.
fn following<'a>(
    keys: &'a BTreeSet<PriceKey>,
    query: &TextQuery,
    order: Order,
    after: Option<PriceKey>,
) -> impl Iterator<Item = PriceKey> + use<'a> {
    let mut low = PriceKey::new(*query.price_cents.start(), 0);
    let mut high = PriceKey::new(*query.price_cents.end(), u64::MAX);
    match after {
        Some(after) if order == Order::Ascending => low = low.max(after),
        Some(after) => high = high.min(after),
        None => {}
    }
    let mut range = if low <= high { keys.range(low..=high) } else { Default::default() };
    let next = move || if order == Order::Ascending { range.next() } else { range.next_back() };
    std::iter::from_fn(next).copied().filter(move |key| Some(*key) != after)
}
