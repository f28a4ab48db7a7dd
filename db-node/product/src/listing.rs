//! How items are looked up and listed. Removed items are never shown.

use agora_proto::common::{ItemId, Refusal};
use agora_proto::limits::PAGE_ITEMS_MAX;
use agora_proto::product as proto;
use bytes::Bytes;

use crate::item::{Item, ItemKey};
use crate::search::{Match, Wanted};
use crate::state::ProductDb;
use crate::{shown, validate};

impl ProductDb {
    /// Those of these items that are there, in the order asked for.
    pub(crate) fn get_items(&self, ids: &[ItemId]) -> Result<Bytes, Refusal> {
        if ids.len() > PAGE_ITEMS_MAX as usize {
            return Err(Refusal::field("ids", format!("at most {PAGE_ITEMS_MAX} items, not {}", ids.len())));
        }
        Ok(shown::items(&self.fetch(ids.iter().map(|id| ItemKey::from(*id)))))
    }

    /// A page of a search.
    pub(crate) fn search(&self, query: &proto::Search) -> Result<Bytes, Refusal> {
        query.category.map_or(Ok(()), validate::category)?;
        let wanted = Wanted {
            category: query.category,
            keywords: validate::searched(&query.keywords)?,
            after: query.after.map(|after| Match { matched: after.matched, created: after.created }),
            limit: validate::limit(query.limit)?,
        };
        let found = self.search.find(&wanted);
        let next_search =
            found.next.map(|next| proto::SearchCursor { matched: next.matched, created: next.created });
        Ok(shown::page(&self.fetch(found.items.into_iter()), next_search, None))
    }

    /// A seller's own items, with a quantity of 0 too, in the order of their ids.
    pub(crate) fn items_of_seller(
        &self,
        seller: u64,
        limit: u32,
        after: Option<ItemId>,
    ) -> Result<Bytes, Refusal> {
        let limit = validate::limit(limit)?;
        let own = self.by_seller.after(&self.items, seller, after.map(ItemKey::from));
        // One more than the page has: whether there are more.
        let mut keys: Vec<ItemKey> = own.take(limit + 1).collect();
        let more = keys.len() > limit;
        keys.truncate(limit);
        let next_item = keys.last().filter(|_| more).map(|last| ItemId::from(*last));
        Ok(shown::page(&self.fetch(keys.into_iter()), None, next_item))
    }

    /// Those of these items that are offered, fetched from memory together.
    pub(crate) fn fetch(&self, keys: impl ExactSizeIterator<Item = ItemKey>) -> Vec<(ItemKey, &Item)> {
        let mut rows = self.items.get_many(keys);
        rows.iter().for_each(|(_, item)| item.prefetch());
        rows.retain(|(_, item)| item.is_offered());
        rows
    }
}
