//! Search by text, category and keywords, and lookup of one item.

use std::sync::Arc;

use agora_proto::Cents;
use agora_proto::common::{Code, ItemId, Role};
use agora_proto::keyword::folded;
use agora_proto::limits::{CATEGORY_MAX, KEYWORD_CHARS, KEYWORDS, PAGE_ITEMS_DEFAULT, PAGE_ITEMS_MAX};
use agora_proto::v1::product::sorted_search::Search as Kind;
use agora_proto::v1::product::{
    DescribedItem, PriceCursor, Search, SearchCursor, Sort, SortedSearch, TextSearch, query,
};
use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::header;
use axum::http::request::Parts;
use serde::{Deserialize, Deserializer};

use crate::app::{App, Context};
use crate::auth::token::Token;
use crate::problem::{Problem, ProblemBody};
use crate::rest::cursor::{self, Listing, Position};
use crate::rest::items::lookup;
use crate::rest::path::PathId;
use crate::rest::query::{NoQuery, RawQuery, number, single, string};
use crate::rest::types::{CONDITIONS, Item, ItemPage, Keyword};

/// The database bounds each scan of a text search. An empty page is continued up to this many times.
pub const SCANS_MAX: usize = 8;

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
    #[serde(deserialize_with = "sort")]
    sort: Sort,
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

fn sort<'de, D: Deserializer<'de>>(field: D) -> Result<Sort, D::Error> {
    single(field, "price or -price", |text| match text {
        "price" => Some(Sort::PriceAscending),
        "-price" => Some(Sort::PriceDescending),
        _ => None,
    })
}

/// Search for items on sale.
///
/// Returns the category's items with any of the keywords: most matches first, then newest. With `q`, a price
/// or a condition, keywords only filter, and the best text match comes first. A page may be short: follow
/// `next_cursor`.
#[utoipa::path(get, path = "/v1/items", operation_id = "search_items", tag = "search", security(("session" = [])), params(
    ("q" = Option<String>, Query, max_length = 128,
        description = "Words or word prefixes that must all occur in the name, title, keywords, tags or SKU"),
    ("min_price" = Option<String>, Query, description = "In the shop's currency, inclusive"),
    ("max_price" = Option<String>, Query, description = "In the shop's currency, inclusive; not below `min_price`"),
    ("condition" = Option<String>, Query),
    ("category" = Option<u32>, Query, description = "Only in this category", maximum = 2_147_483_647),
    ("keyword" = Option<Vec<Keyword>>, Query, description = "Up to five, case-insensitive; if omitted, every item of the category matches",
        max_items = 5),
    ("sort" = Option<String>, Query, description = "`price` for the cheapest first, `-price` for the dearest"),
    ("limit" = Option<u32>, Query, description = "Page size, 1 to 100", maximum = 100, minimum = 1),
    ("cursor" = Option<String>, Query, description = "The previous page's `next_cursor`"),
), responses((status = 200, description = "One page of results", body = ItemPage)))]
pub async fn search(context: Context, visitor: Visitor, query: RawQuery) -> Result<Json<ItemPage>, Problem> {
    visitor.read(&context, find(&context, &query)).await.map(Json)
}

async fn find(context: &Context, query: &RawQuery) -> Result<ItemPage, Problem> {
    let (request, mut position) = read(query)?;
    let mut items = Vec::new();
    for _ in 0..SCANS_MAX {
        let page = lookup::page(&context.databases, context.deadline, request.query(position)?).await?;
        let by_rank = page.next_search.map(|at| (at.matched.into(), at.created));
        (items, position) = (page.items, by_rank.or(page.next_price.map(|at| (at.price_cents, at.created))));
        if !items.is_empty() || position.is_none() {
            break;
        }
    }
    let next_cursor = position.map(|at| cursor::encode(request.listing(), &request.cursor_filter, at));
    Ok(ItemPage { items: items.into_iter().map(Item::from).collect(), next_cursor })
}

/// A validated search.
struct Request {
    search: Search,
    text: Option<TextSearch>,
    sort: Sort,
    /// What its cursors are bound to.
    cursor_filter: Vec<u8>,
}

impl Request {
    fn listing(&self) -> Listing {
        match self.sort {
            Sort::PriceAscending => Listing::CheapestFirst,
            Sort::PriceDescending => Listing::DearestFirst,
            _ => Listing::Search,
        }
    }

    fn query(&self, position: Option<Position>) -> Result<query::Body, Problem> {
        let (mut search, mut after) = (self.search.clone(), None);
        match position {
            Some((matched, created)) if self.sort == Sort::Relevance => {
                let matched =
                    u32::try_from(matched).map_err(|_| Problem::field("cursor", "invalid cursor"))?;
                search.after = Some(SearchCursor { matched, created });
            }
            Some((price_cents, created)) => after = Some(PriceCursor { price_cents, created }),
            None => {}
        }
        let search = Some(match self.text.clone() {
            Some(text) => Kind::Text(TextSearch { search: Some(search), ..text }),
            None => Kind::Keywords(search),
        });
        Ok(query::Body::SortedSearch(SortedSearch { search, sort: self.sort.into(), after }))
    }
}

/// Returns the search, and the position to continue from.
fn read(query: &RawQuery) -> Result<(Request, Option<Position>), Problem> {
    let SearchQuery { q, min_price, max_price, condition, category, keyword: keywords, sort, limit, cursor } =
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
    let search = Search { category, keywords, limit: limit.unwrap_or(PAGE_ITEMS_DEFAULT), after: None };
    let request = Request { search, text, sort, cursor_filter };
    let position = cursor.map(|text| cursor::decode(request.listing(), &request.cursor_filter, &text));
    Ok((request, position.transpose()?))
}

fn cursor_filter(category: Option<u32>, keywords: &[String]) -> Vec<u8> {
    let mut keywords: Vec<_> = keywords.iter().map(|keyword| folded(keyword)).collect();
    keywords.sort();
    keywords.dedup();
    format!("{category:?} {keywords:?}").into_bytes()
}

/// Show one item.
#[utoipa::path(get, path = "/v1/items/{item_id}", operation_id = "get_item", tag = "search", security(("session" = [])),
    params(("item_id" = String, Path, example = "3-17")), responses(
    (status = 200, description = "The item", body = Item),
    (status = 404, description = "`item_not_found`", body = ProblemBody),
))]
pub async fn show(
    context: Context,
    visitor: Visitor,
    path: PathId,
    query: Result<NoQuery, Problem>,
) -> Result<Json<Item>, Problem> {
    let item = async {
        query?;
        let id = path.item()?;
        let not_on_sale = || Problem::new(Code::ItemNotFound, format!("no item {id} is on sale"));
        item(&context, id).await?.ok_or_else(not_on_sale)
    };
    Ok(Json(visitor.read(&context, item).await?.into()))
}

/// Returns the item if it is on sale.
pub async fn item(context: &Context, id: ItemId) -> Result<Option<DescribedItem>, Problem> {
    Ok(lookup::by_ids(&context.databases, context.deadline, vec![id]).await?.pop())
}

/// The caller of a read that a public catalog serves without a session. It is anonymous only on a buyer frontend with
/// `public_catalog`, and only without an `Authorization` header.
pub struct Visitor(Option<Token>);

impl FromRequestParts<Arc<App>> for Visitor {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Problem> {
        let is_public = app.role == Role::Buyer && app.shop.public_catalog;
        if is_public && !parts.headers.contains_key(header::AUTHORIZATION) {
            return Ok(Visitor(None));
        }
        Token::from_request_parts(parts, app).await.map(Some).map(Visitor)
    }
}

impl Visitor {
    /// Runs `read` while the session, if any, is checked. An authentication error takes precedence.
    pub async fn read<T>(
        &self,
        context: &Context,
        read: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        match &self.0 {
            Some(token) => context.user_and(token, read).await.map(|(_, answer)| answer),
            None => read.await,
        }
    }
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
