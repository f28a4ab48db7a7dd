//! Search in order of price, or of id.
//!
//! A few matches are read and sorted. Many are dense enough that a walk along an index in that order soon finds a page
//! of them. Both give the same order, so a cursor stays valid when the choice changes.

use std::collections::BTreeMap;
use std::iter::from_fn;

use agora_machine::Order;

use super::page::{ENTRY_COST, Page, ROW_COST};
use super::plan::Rank;
use super::{Corpus, FEW, TextQuery};
use crate::rows::item::{Item, ItemKey};
use crate::search::offsets::SEGMENT;
use crate::search::posting::{descending, segments};
use crate::search::prices::PriceKey;

impl Corpus<'_> {
    /// A page, and a cursor if there may be more. Equal prices are ordered by creation, in the same direction.
    pub(crate) fn find_by_price(
        &self,
        query: &TextQuery,
        order: Order,
        after: Option<PriceKey>,
    ) -> (Vec<ItemKey>, Option<PriceKey>) {
        let (low, high) = PriceKey::range(&query.price_cents).into_inner();
        let range = match (after, order) {
            (None, _) => low..=high,
            (Some(after), Order::Ascending) => low.max(after)..=high,
            (Some(after), Order::Descending) => low..=high.min(after),
        };
        let follows = |key: &PriceKey| range.contains(key) && Some(*key) != after;
        let mut keys = self.index.prices.range(range.clone()).filter(follows);
        let keys = from_fn(|| if order == Order::Ascending { keys.next() } else { keys.next_back() });
        let position = |_, item: &Item| Some(PriceKey::of(item)).filter(follows);
        self.in_order(query, order, position, keys.map(|key| (key, key.created())), ENTRY_COST)
    }

    /// The same by id. `keys` are those of the query's seller that follow `after`.
    pub(crate) fn find_by_id(
        &self,
        query: &TextQuery,
        after: Option<ItemKey>,
        keys: impl Iterator<Item = ItemKey>,
    ) -> (Vec<ItemKey>, Option<ItemKey>) {
        let walk = keys.filter_map(|key| Some((key, self.items.get(&key)?.created)));
        self.in_order(
            query,
            Order::Ascending,
            |key, _| Some(key).filter(|_| Some(key) > after),
            walk,
            ROW_COST,
        )
    }

    /// `position` places an item, unless it precedes the cursor. `walk` has the positions of all items from the cursor
    /// on, each with its creation number.
    fn in_order<P: Copy + Ord>(
        &self,
        query: &TextQuery,
        order: Order,
        position: impl Fn(ItemKey, &Item) -> Option<P>,
        mut walk: impl Iterator<Item = (P, u64)>,
        step_cost: usize,
    ) -> (Vec<ItemKey>, Option<P>) {
        let Some(terms) = self.terms(query) else { return (Vec::new(), None) };
        let mut plan = self.plan(query, &terms, Rank::Prefix);
        plan.optimize();
        let scope = Vec::from_iter(self.scope(query));
        let matches: BTreeMap<_, _> =
            segments(&scope).map(|segment| (segment, plan.evaluate(segment))).collect();
        let mut sorted;
        let walk: &mut dyn Iterator<Item = _> = if matches.values().map(|set| set.len()).sum::<usize>() <= FEW
        {
            let created = matches.iter().flat_map(|(segment, set)| descending(*segment, set, u64::MAX));
            let keys = self.index.keywords.keys.get_many(&Vec::from_iter(created));
            let keys = Vec::from_iter(keys.into_iter().flatten().copied());
            let rows = keys.iter().zip(self.items.get_many(&keys));
            let mut few =
                Vec::from_iter(rows.filter_map(|(key, item)| Some((position(*key, item?)?, item?.created))));
            few.sort_unstable_by(|a, b| if order == Order::Ascending { a.cmp(b) } else { b.cmp(a) });
            sorted = few.into_iter();
            &mut sorted
        } else {
            &mut walk
        };
        let mut page = Page::new(self, query);
        for (position, created) in walk {
            let goes_on = match matches.get(&(created / SEGMENT)) {
                Some(set) if set.contains((created % SEGMENT) as u32) => {
                    page.offer(created, position, &plan.unindexed)
                }
                _ => page.skip(position, step_cost),
            };
            if !goes_on {
                return (page.keys, page.last);
            }
        }
        (page.keys, None)
    }
}
