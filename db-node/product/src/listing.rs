//! Item queries: lookup, search and listing by seller. None returns removed items.

use agora_proto::common::{ItemId, Refusal};
use agora_proto::limits::{PAGE_ITEMS_MAX, SEARCH_TEXT_CHARS};
use agora_proto::product as proto;
use agora_proto::product::response::Body;

use crate::rows::item::ItemKey;
use crate::search::{KeywordQuery, Match, TextQuery};
use crate::state::ProductDb;
use crate::validate;

impl ProductDb {
    /// In request order, skipping unknown ids.
    pub(crate) fn get_items(&self, ids: &[ItemId]) -> Result<Body, Refusal> {
        if ids.len() > PAGE_ITEMS_MAX as usize {
            return Err(Refusal::field("ids", format!("at most {PAGE_ITEMS_MAX} items, not {}", ids.len())));
        }
        let keys: Vec<_> = ids.iter().copied().map(ItemKey::from).collect();
        Ok(Body::Items(proto::Items { items: self.offered_items(&keys) }))
    }

    pub(crate) fn search(&self, query: &proto::Search) -> Result<Body, Refusal> {
        let (keys, next) = self.search.keywords.find(&keyword_query(query)?);
        Ok(self.search_page(&keys, next))
    }

    pub(crate) fn search_text(&self, query: proto::TextSearch) -> Result<Body, Refusal> {
        if query.text.chars().count() > SEARCH_TEXT_CHARS {
            return Err(Refusal::field("q", format!("at most {SEARCH_TEXT_CHARS} characters")));
        }
        let query = TextQuery {
            base: keyword_query(&query.search.unwrap_or_default())?,
            text: query.text,
            price_cents: query.min_price_cents..=query.max_price_cents.unwrap_or(u64::MAX),
            condition: query.condition.map(validate::condition).transpose()?,
        };
        let (keys, next) = self.search.text.find(&self.search.keywords, &self.items, &query);
        Ok(self.search_page(&keys, next))
    }

    fn search_page(&self, keys: &[ItemKey], next: Option<Match>) -> Body {
        let next_search = next.map(|Match { matched, created }| proto::SearchCursor { matched, created });
        Body::ItemPage(proto::ItemPage { items: self.offered_items(keys), next_search, next_item: None })
    }

    /// A seller's items by id, including sold-out ones.
    pub(crate) fn items_of_seller(
        &self,
        seller: u64,
        limit: u32,
        after: Option<ItemId>,
    ) -> Result<Body, Refusal> {
        let limit = validate::limit(limit)?;
        let own = self.by_seller.after(&self.items, seller, after.map(ItemKey::from));
        // One extra result tells whether another page follows.
        let mut keys: Vec<ItemKey> = own.take(limit + 1).collect();
        let more = keys.len() > limit;
        keys.truncate(limit);
        let next_item = keys.last().filter(|_| more).map(|last| ItemId::from(*last));
        Ok(Body::ItemPage(proto::ItemPage { items: self.offered_items(&keys), next_search: None, next_item }))
    }

    fn offered_items(&self, keys: &[ItemKey]) -> Vec<proto::Item> {
        let rows = keys.iter().zip(self.items.get_many(keys));
        rows.filter_map(|(key, row)| Some(row.filter(|item| item.is_offered())?.to_proto(*key))).collect()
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
