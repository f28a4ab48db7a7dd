//! `GET /categories`: the categories that have names.

use agora_proto::v1::product::{ListCategories, query};
use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

use crate::app::Context;
use crate::databases::expected;
use crate::problem::Problem;
use crate::rest::cursor::{self, Listing};
use crate::rest::query::{Page, RawQuery};
use crate::rest::search::Visitor;

/// A category and its name.
#[derive(Serialize, ToSchema)]
pub struct Category {
    category: u32,
    name: String,
}

/// A page of categories.
#[derive(Serialize, ToSchema)]
pub struct CategoryPage {
    /// In order of number.
    categories: Vec<Category>,
    /// Null on the last page.
    next_cursor: Option<String>,
}

/// List the categories that have names.
#[utoipa::path(get, path = "/v1/categories", tag = "items", security(("session" = [])), params(
    ("limit" = Option<u32>, Query, description = "Page size, 1 to 100", maximum = 100, minimum = 1),
    ("cursor" = Option<String>, Query, description = "The previous page's `next_cursor`"),
), responses((status = 200, description = "One page of results", body = CategoryPage)))]
pub async fn list_categories(
    context: Context,
    visitor: Visitor,
    query: RawQuery,
) -> Result<Json<CategoryPage>, Problem> {
    visitor.read(&context, page(&context, &query)).await.map(Json)
}

async fn page(context: &Context, query: &RawQuery) -> Result<CategoryPage, Problem> {
    let Page { limit, cursor } = query.parse()?;
    let after = cursor.map(|text| cursor::decode(Listing::Categories, b"", &text)).transpose()?;
    let after = after.map(|(category, _)| u32::try_from(category).unwrap_or(u32::MAX));
    let query = query::Body::ListCategories(ListCategories { limit, after });
    let page =
        expected!(product::CategoryPage, context.databases.query_product(context.deadline, query).await?)?;
    let categories = page.categories.into_iter().map(|it| Category { category: it.category, name: it.name });
    let next_cursor = page.next.map(|last| cursor::encode(Listing::Categories, b"", (last.into(), 0)));
    Ok(CategoryPage { categories: categories.collect(), next_cursor })
}
