//! Item queries: lookup, search and listing by seller. None returns removed or suspended items.

use std::collections::BTreeSet;

use agora_machine::Order;
use agora_proto::common::{ItemId, Refusal};
use agora_proto::limits::{LIKE_TEXTS, PAGE_ITEMS_MAX, SEARCH_TEXT_CHARS};
use agora_proto::v1::product::{self as proto, PriceCursor, Sort, sorted_search};
use prost::Message;

use crate::bounds::PAGE_BYTES;
use crate::rows::details::View;
use crate::rows::item::{Item, ItemKey};
use crate::search::{Corpus, KeywordQuery, Match, PriceKey, TextQuery};
use crate::state::ProductDb;
use crate::validate;

/// A query's result, before the rows are read. It has at most one cursor.
#[derive(Default)]
pub struct Found {
    keys: Vec<ItemKey>,
    next_search: Option<proto::SearchCursor>,
    next_item: Option<ItemId>,
    next_price: Option<PriceCursor>,
}

impl Found {
    /// In request order.
    pub(crate) fn of_ids(ids: &[ItemId]) -> Result<Self, Refusal> {
        if ids.len() > PAGE_ITEMS_MAX as usize {
            return Err(Refusal::field("ids", format!("at most {PAGE_ITEMS_MAX} items, not {}", ids.len())));
        }
        Ok(Found { keys: ids.iter().copied().map(ItemKey::from).collect(), ..Found::default() })
    }

    fn by_id(mut keys: impl Iterator<Item = ItemKey>, limit: usize) -> Self {
        let page = Vec::from_iter(keys.by_ref().take(limit));
        let next_item = keys.next().and(page.last()).map(|last| ItemId::from(*last));
        Found { keys: page, next_item, ..Found::default() }
    }

    fn ranked((keys, next): (Vec<ItemKey>, Option<Match>)) -> Self {
        let next_search = next.map(|Match { matched, created }| proto::SearchCursor { matched, created });
        Found { keys, next_search, ..Found::default() }
    }
}

/// Sorting by price runs as a text search, even without a text.
pub fn needs_text_index(query: &proto::query::Body) -> bool {
    match query {
        proto::query::Body::TextSearch(_) => true,
        proto::query::Body::SearchItemsOfSeller(query) => query.like.is_empty() && query.ids.is_empty(),
        proto::query::Body::SortedSearch(query) => {
            query.sort() != Sort::Relevance || matches!(query.search, Some(sorted_search::Search::Text(_)))
        }
        _ => false,
    }
}

impl ProductDb {
    pub(crate) fn search_keywords(&self, query: &proto::Search) -> Result<Found, Refusal> {
        Ok(Found::ranked(self.search.keywords.find(&keyword_query(query)?)))
    }

    pub(crate) fn search_text(&self, query: proto::TextSearch) -> Result<Found, Refusal> {
        Ok(Found::ranked(self.corpus().find(&text_query(query)?)))
    }

    pub(crate) fn search_sorted(&self, query: proto::SortedSearch) -> Result<Found, Refusal> {
        let order = match Sort::try_from(query.sort) {
            Ok(Sort::Relevance) => None,
            Ok(Sort::PriceAscending) => Some(Order::Ascending),
            Ok(Sort::PriceDescending) => Some(Order::Descending),
            _ => return Err(Refusal::field("sort", "must be price or -price")),
        };
        let text = match query.search {
            Some(sorted_search::Search::Keywords(search)) if order.is_none() => {
                return self.search_keywords(&search);
            }
            Some(sorted_search::Search::Keywords(search)) => {
                proto::TextSearch { search: Some(search), ..Default::default() }
            }
            Some(sorted_search::Search::Text(text)) => text,
            _ => return Err(Refusal::field("search", "must be by keywords or by text")),
        };
        let Some(order) = order else { return self.search_text(text) };
        let after = query.after.map(|after| PriceKey::new(after.price_cents, after.created));
        let (keys, next) = self.corpus().find_by_price(&text_query(text)?, order, after);
        let next_price =
            next.map(|next| PriceCursor { price_cents: next.price_cents(), created: next.created() });
        Ok(Found { keys, next_price, ..Found::default() })
    }

    fn corpus(&self) -> Corpus<'_> {
        Corpus::new(&self.search, &self.items, &self.details)
    }

    /// A seller's items by id, including sold-out ones.
    pub(crate) fn items_of_seller(&self, query: &proto::ListItemsOfSeller) -> Result<Found, Refusal> {
        let limit = validate::limit(query.limit)?;
        Ok(Found::by_id(self.by_seller.after(query.seller_id, query.after.map(ItemKey::from)), limit))
    }

    /// Those that have every word of a text, or else those that are like any of several.
    pub(crate) fn search_of_seller(&self, query: proto::SearchItemsOfSeller) -> Result<Found, Refusal> {
        let proto::ListItemsOfSeller { seller_id: seller, limit, after } = query.page.unwrap_or_default();
        let after = after.map(ItemKey::from);
        if !query.like.is_empty() || !query.ids.is_empty() {
            return self.items_like(seller, after, validate::limit(limit)?, &query);
        }
        let search = Some(proto::Search { limit, ..Default::default() });
        let text = text_query(proto::TextSearch { search, text: query.text, ..Default::default() })?;
        let (text, own) = (TextQuery { seller: Some(seller), ..text }, self.by_seller.after(seller, after));
        let (keys, next) = self.corpus().find_by_id(&text, after, own);
        Ok(Found { keys, next_item: next.map(ItemId::from), ..Found::default() })
    }

    fn items_like(
        &self,
        seller: u64,
        after: Option<ItemKey>,
        limit: usize,
        proto::SearchItemsOfSeller { like, ids, .. }: &proto::SearchItemsOfSeller,
    ) -> Result<Found, Refusal> {
        if like.len().max(ids.len()) > LIKE_TEXTS {
            return Err(Refusal::field("like", format!("at most {LIKE_TEXTS} texts, and as many ids")));
        }
        let follows = |key: &ItemKey| Some(*key) > after;
        let like_one = |text| self.duplicates.like(seller, text, after.unwrap_or_default()).filter(follows);
        let mut keys = BTreeSet::from_iter(ids.iter().copied().map(ItemKey::from).filter(follows));
        keys.extend(like.iter().flat_map(|text| like_one(text).take(limit + 1)));
        let mut found = Found::by_id(keys.into_iter(), limit);
        found.keys.retain(|key| self.own(seller, *key).is_ok());
        Ok(found)
    }

    /// A page of a seller's items. It ends early once it has [`PAGE_BYTES`].
    pub(crate) fn with_descriptions(&self, found: Found) -> proto::DescribedItemPage {
        let Found { keys, mut next_item, .. } = found;
        let (mut items, mut bytes, mut last) = (Vec::new(), 0, None);
        for (key, item) in self.offered_rows(&keys) {
            if bytes >= PAGE_BYTES {
                next_item = last;
                break;
            }
            let item = self.with_details(key, item, View::Full);
            (bytes, last) = (bytes + item.encoded_len(), Some(key.into()));
            items.push(item);
        }
        proto::DescribedItemPage { items, next_item, ..Default::default() }
    }

    pub(crate) fn page(&self, Found { keys, next_search, next_item, .. }: Found) -> proto::ItemPage {
        let items = self.offered_rows(&keys).map(|(key, item)| item.to_proto(key)).collect();
        proto::ItemPage { items, next_search, next_item }
    }

    pub(crate) fn page_with_details(&self, found: Found, view: View) -> proto::DescribedItemPage {
        let Found { keys, next_search, next_item, next_price } = found;
        let items = self.offered_rows(&keys).map(|(key, item)| self.with_details(key, item, view)).collect();
        proto::DescribedItemPage { items, next_search, next_item, next_price }
    }

    fn offered_rows<'a>(&'a self, keys: &'a [ItemKey]) -> impl Iterator<Item = (ItemKey, &'a Item)> {
        let rows = keys.iter().zip(self.items.get_many(keys));
        rows.filter_map(|(key, row)| Some((*key, row.filter(|item| item.is_shown())?)))
    }
}

fn keyword_query(query: &proto::Search) -> Result<KeywordQuery, Refusal> {
    query.category.map_or(Ok(()), validate::category)?;
    Ok(KeywordQuery {
        category: query.category,
        keywords: validate::search_keywords(&query.keywords)?,
        after: query
            .after
            .map_or(Match::START, |after| Match { matched: after.matched, created: after.created }),
        limit: validate::limit(query.limit)?,
    })
}

fn text_query(query: proto::TextSearch) -> Result<TextQuery, Refusal> {
    if query.text.chars().count() > SEARCH_TEXT_CHARS {
        return Err(Refusal::field("q", format!("at most {SEARCH_TEXT_CHARS} characters")));
    }
    Ok(TextQuery {
        text: query.text,
        seller: None,
        base: keyword_query(&query.search.unwrap_or_default())?,
        price_cents: query.min_price_cents..=query.max_price_cents.unwrap_or(u64::MAX),
        condition: query.condition.map(validate::condition).transpose()?,
    })
}
