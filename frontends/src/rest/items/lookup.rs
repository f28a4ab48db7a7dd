//! Reads of items with their details. A node that does not know these queries has none, and gets a plain one.

use std::time::Instant;

use agora_proto::common::ItemId;
use agora_proto::message;
use agora_proto::v1::product::{
    self, DescribedItem, DescribedItemPage, GetItems, Sort, SortedSearch, query::Body as Query, sorted_search,
};

use crate::databases::{Databases, Failure, expected};

/// The items that are on sale. A description comes only if one item is asked for.
pub async fn by_ids(
    databases: &Databases,
    deadline: Instant,
    ids: Vec<ItemId>,
) -> Result<Vec<DescribedItem>, Failure> {
    Ok(page(databases, deadline, &Query::GetDescribedItems(GetItems { ids })).await?.items)
}

pub async fn page(
    databases: &Databases,
    deadline: Instant,
    query: &Query,
) -> Result<DescribedItemPage, Failure> {
    let plain = match databases.query_product(deadline, query.clone()).await {
        Err(failure @ Failure::UnknownCall(_)) => plain(query).ok_or(failure)?,
        answer => return expected!(product::DescribedItemPage, answer?),
    };
    let product::ItemPage { items, next_search, next_item } =
        match databases.query_product(deadline, plain).await? {
            product::response::Body::Items(found) => {
                product::ItemPage { items: found.items, ..Default::default() }
            }
            answer => expected!(product::ItemPage, answer)?,
        };
    let items = items.into_iter().map(|item| message!(DescribedItem { item: Some(item) })).collect();
    Ok(message!(DescribedItemPage { items, next_search, next_item }))
}

/// `None` for a search by price.
fn plain(query: &Query) -> Option<Query> {
    match query.clone() {
        Query::GetDescribedItems(get) => Some(Query::GetItems(get)),
        Query::ListDescribedItems(list) => Some(Query::ListItemsOfSeller(list)),
        Query::SortedSearch(SortedSearch { search, sort, .. }) if sort == i32::from(Sort::Relevance) => {
            match search? {
                sorted_search::Search::Keywords(search) => Some(Query::Search(search)),
                sorted_search::Search::Text(search) => Some(Query::TextSearch(search)),
                _ => None,
            }
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_by_price_has_no_plain_form() {
        let search = Some(sorted_search::Search::Keywords(product::Search::default()));
        let sorted = |sort: Sort| {
            plain(&Query::SortedSearch(message!(SortedSearch { search: search.clone(), sort: sort.into() })))
        };
        assert_eq!(sorted(Sort::Relevance), Some(Query::Search(product::Search::default())));
        assert_eq!(sorted(Sort::PriceAscending), None);
    }
}
