//! Reads of items with their details. A node of an earlier release has none, and gets the released query.

use std::time::Instant;

use agora_proto::common::ItemId;
use agora_proto::message;
use agora_proto::product::{self, GetItems, query::Body as Released};
use agora_proto::product_extension::{Item, ItemPage, Search, Sort, query::Body as Query, search};

use crate::databases::{Databases, Failure, expected};

/// The items that are on sale. A description comes only if one item is asked for.
pub async fn by_ids(
    databases: &Databases,
    deadline: Instant,
    ids: Vec<ItemId>,
) -> Result<Vec<Item>, Failure> {
    Ok(page(databases, deadline, &Query::GetItems(GetItems { ids })).await?.items)
}

pub async fn page(databases: &Databases, deadline: Instant, query: &Query) -> Result<ItemPage, Failure> {
    let released = match databases.query_items(deadline, query.clone()).await {
        Err(failure) if failure.is_unknown_call() => released(query).ok_or(failure)?,
        answer => return expected!(product_extension::ItemPage, answer?),
    };
    let product::ItemPage { items, next_search, next_item } =
        match databases.query_product(deadline, released).await? {
            product::response::Body::Items(found) => {
                product::ItemPage { items: found.items, ..Default::default() }
            }
            answer => expected!(product::ItemPage, answer)?,
        };
    let items = items.into_iter().map(|item| message!(Item { item: Some(item) })).collect();
    Ok(message!(ItemPage { items, next_search, next_item }))
}

/// `None` for a search by price.
fn released(query: &Query) -> Option<Released> {
    match query.clone() {
        Query::GetItems(get) => Some(Released::GetItems(get)),
        Query::ListItemsOfSeller(list) => Some(Released::ListItemsOfSeller(list)),
        Query::Search(Search { search, sort, .. }) if sort == i32::from(Sort::Relevance) => match search? {
            search::Search::Keywords(search) => Some(Released::Search(search)),
            search::Search::Text(search) => Some(Released::TextSearch(search)),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_by_price_has_no_released_form() {
        let search = Some(search::Search::Keywords(product::Search::default()));
        let sorted = |sort: Sort| {
            released(&Query::Search(message!(Search { search: search.clone(), sort: sort.into() })))
        };
        assert_eq!(sorted(Sort::Relevance), Some(Released::Search(product::Search::default())));
        assert_eq!(sorted(Sort::PriceAscending), None);
    }
}
