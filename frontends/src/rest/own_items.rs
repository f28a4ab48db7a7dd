//! A seller's reads of their own items, including sold-out ones.

use agora_proto::common::{Code, ItemId};
use agora_proto::limits::{PAGE_ITEMS_DEFAULT, PAGE_ITEMS_MAX};
use agora_proto::v1::product::query::Body as Query;
use agora_proto::v1::product::{DescribedItemPage, ListItemsOfSeller, SearchItemsOfSeller};
use axum::Json;
use serde::Deserialize;

use crate::app::{Caller, Context};
use crate::problem::{Problem, ProblemBody};
use crate::rest::cursor::{self, Listing};
use crate::rest::items::lookup;
use crate::rest::path::PathId;
use crate::rest::query::{self, NoQuery, RawQuery};
use crate::rest::search::{self, SCANS_MAX};
use crate::rest::types::{Item, ItemPage};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OwnItemsQuery {
    #[serde(default, deserialize_with = "query::string")]
    q: Option<String>,
    #[serde(default, deserialize_with = "query::number::<_, _, 1, PAGE_ITEMS_MAX>")]
    limit: Option<u32>,
    #[serde(default, deserialize_with = "query::string")]
    cursor: Option<String>,
}

/// List or search your items, including sold-out ones, in the order of their ids.
///
/// A page may be short: follow `next_cursor`.
#[utoipa::path(get, path = "/v1/items", operation_id = "list_items", tag = "items", security(("session" = [])), params(
    ("q" = Option<String>, Query, max_length = 128,
        description = "Words or word prefixes that must all occur in the name, title, keywords, tags or SKU"),
    ("limit" = Option<u32>, Query, description = "Page size, 1 to 100", maximum = 100, minimum = 1),
    ("cursor" = Option<String>, Query, description = "The previous page's `next_cursor`"),
), responses((status = 200, description = "One page of results", body = ItemPage)))]
pub async fn list(context: Context, caller: Caller, query: RawQuery) -> Result<Json<ItemPage>, Problem> {
    let OwnItemsQuery { q, limit, cursor } = query.parse()?;
    let (text, limit) = (q.unwrap_or_default(), limit.unwrap_or(PAGE_ITEMS_DEFAULT));
    let mut after = cursor.map(|cursor| item_of(&cursor, &text)).transpose()?;
    let mut items = Vec::new();
    for _ in 0..SCANS_MAX {
        let page = Some(ListItemsOfSeller { seller_id: caller.user.id, limit, after });
        let query = match page.filter(|_| text.is_empty()) {
            Some(page) => Query::ListDescribedItems(page),
            None => Query::SearchItemsOfSeller(SearchItemsOfSeller {
                page,
                text: text.clone(),
                ..Default::default()
            }),
        };
        DescribedItemPage { items, next_item: after, .. } =
            lookup::page(&context.databases, context.deadline, query).await?;
        if !items.is_empty() || after.is_none() {
            break;
        }
    }
    let next_cursor =
        after.map(|id| cursor::encode(Listing::OwnItems, text.as_bytes(), (id.category.into(), id.number)));
    Ok(Json(ItemPage { items: items.into_iter().map(Item::from).collect(), next_cursor }))
}

fn item_of(cursor: &str, text: &str) -> Result<ItemId, Problem> {
    let (category, number) = cursor::decode(Listing::OwnItems, text.as_bytes(), cursor)?;
    let category = u32::try_from(category).map_err(|_| Problem::field("cursor", "invalid cursor"))?;
    Ok(ItemId { category, number })
}

/// Show one of your items.
#[utoipa::path(get, path = "/v1/items/{item_id}", operation_id = "get_own_item", tag = "items", security(("session" = [])),
    params(("item_id" = String, Path, example = "3-17")), responses(
    (status = 200, description = "The item", body = Item),
    (status = 403, description = "`not_owner`", body = ProblemBody),
    (status = 404, description = "`item_not_found`", body = ProblemBody),
))]
pub async fn show(context: Context, caller: Caller, path: PathId, _: NoQuery) -> Result<Json<Item>, Problem> {
    let id = path.item()?;
    let found = search::item(&context, id).await?;
    let found = found.ok_or_else(|| Problem::new(Code::ItemNotFound, format!("no item {id} is on sale")))?;
    if found.item.as_ref().is_none_or(|item| item.seller_id != caller.user.id) {
        return Err(Problem::new(Code::NotOwner, format!("item {id} is another seller's")));
    }
    Ok(Json(found.into()))
}
