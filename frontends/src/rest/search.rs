//! Search by text, category and keywords, and lookup of one item.

use agora_proto::Cents;
use agora_proto::common::{Code, ItemId};
use agora_proto::keyword::folded;
use agora_proto::limits::{CATEGORY_MAX, KEYWORD_CHARS, KEYWORDS, PAGE_ITEMS_DEFAULT, PAGE_ITEMS_MAX};
use agora_proto::product::{self, GetItems, Search, SearchCursor, TextSearch, query};
use axum::Json;
use serde::{Deserialize, Deserializer};

use crate::app::Context;
use crate::auth::token::Token;
use crate::databases::expected;
use crate::problem::{Problem, ProblemBody};
use crate::rest::cursor::{self, Listing};
use crate::rest::path::PathId;
use crate::rest::query::{NoQuery, RawQuery, number, single, string};
use crate::rest::types::{CONDITIONS, Item, ItemPage, Keyword};

/// The database bounds each scan of a text search. An empty page is continued up to this many times.
const SCANS_MAX: usize = 32;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SearchQuery {
    #[serde(deserialize_with = "string")]
    q: Option<String>,
    #[serde(deserialize_with = "price")]
    min_price: Option<u64>,
    #[serde(deserialize_with = "price")]
    max_price: Option<u64>,
    #[serde(deserialize_with = "condition")]
    condition: Option<i32>,
    #[serde(deserialize_with = "number::<_, _, 0, CATEGORY_MAX>")]
    category: Option<u32>,
    keyword: Vec<String>,
    #[serde(deserialize_with = "number::<_, _, 1, PAGE_ITEMS_MAX>")]
    limit: Option<u32>,
    #[serde(deserialize_with = "string")]
    cursor: Option<String>,
}

fn price<'de, D: Deserializer<'de>>(field: D) -> Result<Option<u64>, D::Error> {
    single(field, "an amount like 12.34", |text| text.parse().ok()).map(|Cents(cents)| Some(cents))
}

fn condition<'de, D: Deserializer<'de>>(field: D) -> Result<Option<i32>, D::Error> {
    let find = |text: &str| CONDITIONS.into_iter().find(|(name, _)| *name == text);
    single(field, "new or used", find).map(|(_, condition)| Some(condition.into()))
}

/// Search for items on sale.
///
/// Returns the category's items with any of the keywords: most matches first, then newest. With `q`, a price
/// or a condition, keywords only filter, and the best text match comes first.
#[utoipa::path(get, path = "/v1/items", operation_id = "search_items", tag = "search", security(("session" = [])), params(
    ("q" = Option<String>, Query, max_length = 128,
        description = "Words or word prefixes that must all occur in the name or the keywords"),
    ("min_price" = Option<String>, Query, description = "In dollars, inclusive"),
    ("max_price" = Option<String>, Query, description = "In dollars, inclusive; not below `min_price`"),
    ("condition" = Option<String>, Query),
    ("category" = Option<u32>, Query, description = "Only in this category", maximum = 2_147_483_647),
    ("keyword" = Option<Vec<Keyword>>, Query, description = "Up to five, case-insensitive; if omitted, every item of the category matches",
        max_items = 5),
    ("limit" = Option<u32>, Query, description = "Page size, 1 to 100", maximum = 100, minimum = 1),
    ("cursor" = Option<String>, Query, description = "The previous page's `next_cursor`"),
), responses((status = 200, description = "One page of results", body = ItemPage)))]
pub async fn search(context: Context, token: Token, query: RawQuery) -> Result<Json<ItemPage>, Problem> {
    let (_, page) = context.user_and(&token, find(&context, &query)).await?;
    Ok(Json(page))
}

async fn find(context: &Context, query: &RawQuery) -> Result<ItemPage, Problem> {
    let (mut query, cursor_filter) = read(query)?;
    let mut page = product::ItemPage::default();
    for _ in 0..SCANS_MAX {
        page = expected!(
            product::ItemPage,
            context.databases.query_product(context.deadline, query.clone()).await?
        )?;
        match &mut query {
            query::Body::TextSearch(TextSearch { search: Some(search), .. })
                if page.items.is_empty() && page.next_search.is_some() =>
            {
                search.after = page.next_search
            }
            _ => break,
        }
    }
    let next = page
        .next_search
        .map(|at| cursor::encode(Listing::Search, &cursor_filter, (at.matched.into(), at.created)));
    Ok(ItemPage { items: page.items.into_iter().map(Item::from).collect(), next_cursor: next })
}

/// Returns the database query, and the filter that its cursors are bound to.
fn read(query: &RawQuery) -> Result<(query::Body, Vec<u8>), Problem> {
    let SearchQuery { q, min_price, max_price, condition, category, keyword: keywords, limit, cursor } =
        query.parse()?;
    if keywords.len() > KEYWORDS {
        return Err(Problem::field("keyword", format!("keyword may be given up to {KEYWORDS} times")));
    }
    if !keywords.iter().all(|keyword| (1..=KEYWORD_CHARS).contains(&keyword.chars().count())) {
        return Err(Problem::field("keyword", format!("a keyword has 1 to {KEYWORD_CHARS} characters")));
    }
    if max_price.is_some() && max_price < min_price {
        return Err(Problem::field("max_price", "max_price must not be below min_price"));
    }
    let text = TextSearch {
        search: None,
        text: q.unwrap_or_default(),
        min_price_cents: min_price.unwrap_or(0),
        max_price_cents: max_price,
        condition,
    };
    let text = (text != TextSearch::default()).then_some(text);
    let mut cursor_filter = cursor_filter(category, &keywords);
    if let Some(text) = &text {
        query::Body::TextSearch(text.clone()).encode(&mut cursor_filter);
    }
    let limit = limit.unwrap_or(PAGE_ITEMS_DEFAULT);
    let after = cursor.map(|text| position(&cursor_filter, &text)).transpose()?;
    let search = Search { category, keywords, limit, after };
    let query = match text {
        Some(text) => query::Body::TextSearch(TextSearch { search: Some(search), ..text }),
        None => query::Body::Search(search),
    };
    Ok((query, cursor_filter))
}

fn cursor_filter(category: Option<u32>, keywords: &[String]) -> Vec<u8> {
    let mut keywords: Vec<_> = keywords.iter().map(|keyword| folded(keyword)).collect();
    keywords.sort();
    keywords.dedup();
    format!("{category:?} {keywords:?}").into_bytes()
}

fn position(cursor_filter: &[u8], text: &str) -> Result<SearchCursor, Problem> {
    let (matched, created) = cursor::decode(Listing::Search, cursor_filter, text)?;
    let matched = u32::try_from(matched).map_err(|_| Problem::field("cursor", "invalid cursor"))?;
    Ok(SearchCursor { matched, created })
}

/// Show one item.
#[utoipa::path(get, path = "/v1/items/{item_id}", operation_id = "get_item", tag = "search", security(("session" = [])),
    params(("item_id" = String, Path, example = "3-17")), responses(
    (status = 200, description = "The item", body = Item),
    (status = 404, description = "`item_not_found`", body = ProblemBody),
))]
pub async fn show(
    context: Context,
    token: Token,
    path: PathId,
    query: Result<NoQuery, Problem>,
) -> Result<Json<Item>, Problem> {
    let item = async {
        query?;
        let id = path.item()?;
        item(&context, id).await?.ok_or_else(|| not_on_sale(id))
    };
    let (_, item) = context.user_and(&token, item).await?;
    Ok(Json(item.into()))
}

/// Returns the item if it is on sale.
pub async fn item(context: &Context, id: ItemId) -> Result<Option<product::Item>, Problem> {
    let query = query::Body::GetItems(GetItems { ids: vec![id] });
    let found = context.databases.query_product(context.deadline, query).await?;
    Ok(expected!(product::Items, found)?.items.into_iter().next())
}

pub fn not_on_sale(id: ItemId) -> Problem {
    Problem::new(Code::ItemNotFound, format!("no item {id} is on sale"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cursor_filter_ignores_keyword_order_and_case() {
        let keywords = |texts: [&str; 2]| texts.map(str::to_owned);
        assert_eq!(
            cursor_filter(Some(3), &keywords(["a", "B"])),
            cursor_filter(Some(3), &keywords(["b", "A"]))
        );
        assert_ne!(cursor_filter(Some(3), &keywords(["a", "b"])), cursor_filter(None, &keywords(["a", "b"])));
        assert_ne!(
            cursor_filter(None, &keywords(["a b", "c"])),
            cursor_filter(None, &keywords(["a", "b c"]))
        );
    }
}
