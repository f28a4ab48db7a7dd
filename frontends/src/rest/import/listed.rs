//! Fetches those of a seller's items that a file's rows may be meant for.

use std::collections::HashSet;

use agora_catalog::{Condition, Import, ItemDetails, Listings, NewItem};
use agora_proto::Cents;
use agora_proto::common::ItemId;
use agora_proto::limits::{LIKE_TEXTS, PAGE_ITEMS_MAX};
use agora_proto::v1::product::{self, ListItemsOfSeller, SearchItemsOfSeller, query};

use crate::app::Context;
use crate::problem::Problem;
use crate::rest::items::lookup;

/// Bounds an update, which holds these items, and returns their old values.
const LISTED_MEBIBYTES: usize = 64;
/// A row has three texts. The longest ones still fit into a query.
const ROWS_AT_ONCE: usize = (LIKE_TEXTS - 1) / 3;

pub struct Listed {
    /// Its deadline bounds the fetching.
    context: Context,
    seller_id: u64,
    is_update: bool,
    seen: HashSet<ItemId>,
    /// For an update.
    pub items: Vec<(ItemId, NewItem, ItemDetails)>,
    bytes: usize,
    /// Otherwise these are enough.
    pub hashes: Listings,
}

impl Listed {
    pub fn new(context: Context, seller_id: u64, is_update: bool) -> Self {
        let (seen, items, hashes) = Default::default();
        Listed { context, seller_id, is_update, seen, items, bytes: 0, hashes }
    }

    pub async fn fetch_for(&mut self, import: &Import) -> Result<(), Problem> {
        let (clues, mut asked) = (Vec::from_iter(import.clues()), HashSet::new());
        // A catalog with fewer pages than the file needs queries is read whole.
        if self.fetch(clues.len() / ROWS_AT_ONCE, query::Body::ListDescribedItems).await? {
            return Ok(());
        }
        for rows in clues.chunks(ROWS_AT_ONCE) {
            // The empty text finds the titles with HTML references.
            let texts = rows.iter().flat_map(|(_, texts)| *texts).chain([""]);
            let like = texts.filter(|text| asked.insert(*text)).map(String::from).collect();
            let ids = rows.iter().filter_map(|(id, _)| *id).collect();
            let search = SearchItemsOfSeller { like, ids, ..Default::default() };
            if search != SearchItemsOfSeller::default() {
                self.fetch(usize::MAX, |page| {
                    query::Body::SearchItemsOfSeller(SearchItemsOfSeller {
                        page: Some(page),
                        ..search.clone()
                    })
                })
                .await?;
            }
        }
        if import.needs_all_items(&self.items) {
            self.fetch(usize::MAX, query::Body::ListDescribedItems).await?;
        }
        Ok(())
    }

    /// Returns whether these pages were all.
    async fn fetch(
        &mut self,
        pages: usize,
        query: impl Fn(ListItemsOfSeller) -> query::Body,
    ) -> Result<bool, Problem> {
        let mut list = ListItemsOfSeller { seller_id: self.seller_id, limit: PAGE_ITEMS_MAX, after: None };
        for _ in 0..pages {
            let page = lookup::page(&self.context.databases, self.context.deadline, query(list)).await?;
            page.items.into_iter().try_for_each(|item| self.add(item))?;
            list.after = page.next_item;
            if list.after.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn add(&mut self, listed: product::DescribedItem) -> Result<(), Problem> {
        let (id, item) = row(listed.item.unwrap_or_default());
        let details = details(listed.details.unwrap_or_default(), listed.category_name);
        if !self.is_update {
            self.hashes.insert(id, &item, &details);
        } else if self.seen.insert(id) {
            self.bytes += size_of::<(ItemId, NewItem, ItemDetails)>() + details.bytes();
            self.items.push((id, item, details));
        }
        let why = || {
            format!(
                "the items to compare exceed {LISTED_MEBIBYTES} MiB; update them with `agora seller import`"
            )
        };
        if self.bytes >> 20 < LISTED_MEBIBYTES { Ok(()) } else { Err(Problem::malformed(why())) }
    }
}

fn row(item: product::Item) -> (ItemId, NewItem) {
    let condition =
        if item.condition() == product::Condition::Used { Condition::Used } else { Condition::New };
    let product::Item { id, name, keywords, price_cents, quantity, .. } = item;
    let (id, price) = (id.unwrap_or_default(), Cents(price_cents));
    (id, NewItem { name, category: id.category, keywords, condition, price, quantity })
}

fn details(stored: product::Details, category_name: String) -> ItemDetails {
    let product::Details { sku, title, description, tags, image_url, .. } = stored;
    ItemDetails { sku, title, description, tags, image_url, category_name }
}
