//! Reads of items with their details.

use std::time::Instant;

use agora_proto::common::ItemId;
use agora_proto::v1::product::query::Body as Query;
use agora_proto::v1::product::{DescribedItem, DescribedItemPage, GetItems};

use crate::databases::{Databases, Failure, expected};

/// The items that are on sale. A description comes only if one item is asked for.
pub async fn by_ids(
    databases: &Databases,
    deadline: Instant,
    ids: Vec<ItemId>,
) -> Result<Vec<DescribedItem>, Failure> {
    Ok(page(databases, deadline, Query::GetDescribedItems(GetItems { ids })).await?.items)
}

pub async fn page(
    databases: &Databases,
    deadline: Instant,
    query: Query,
) -> Result<DescribedItemPage, Failure> {
    expected!(product::DescribedItemPage, databases.query_product(deadline, query).await?)
}
