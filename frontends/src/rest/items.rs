//! A seller's changes of items.
//!
//! The product database knows no sessions, so mutations authenticate here. They do so after the body has
//! arrived, because a slow body may arrive after a logout.

mod details;
pub mod lookup;
mod requests;

use agora_proto::limits::UNITS_MAX;
use agora_proto::v1::product::{RemoveItem, UpdateUnits, command};
use axum::Json;
use axum::http::StatusCode;
use serde::Deserialize;
use utoipa::ToSchema;

use crate::app::Context;
use crate::auth::token::Token;
use crate::databases::expected;
use crate::idempotency::IdempotencyKey;
use crate::problem::{Problem, ProblemBody};
use crate::rest::body::{NoFields, arrived};
use crate::rest::fields::{self, Fields};
use crate::rest::path::PathId;
use crate::rest::query::NoQuery;
use crate::rest::types::{Item, ItemUnits};
use details::ItemFields;
pub use requests::{ItemEdit, NewItem};

const QUANTITY_MAX: i64 = UNITS_MAX.cast_signed();

/// A change of the number of units on sale.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UnitsChange {
    /// Units to add, or to remove if negative.
    #[schema(example = -3, minimum = -1_000_000_000, maximum = 1_000_000_000)]
    #[serde(deserialize_with = "fields::integer::<_, _, { -QUANTITY_MAX }, QUANTITY_MAX>")]
    delta: i64,
}

/// Put an item on sale.
///
/// If you already sell one with the same name, category, keywords, condition, price and SKU, the units are
/// added to it, unless it lacks a detail that you give. The case and order of keywords are ignored.
#[utoipa::path(post, path = "/v1/items", operation_id = "register_item", tag = "items",
    security(("session" = [])), request_body = NewItem, responses(
    (status = 201, description = "It is on sale", body = ItemUnits),
    (status = 200, description = "The units were added to an identical item", body = ItemUnits),
))]
pub async fn register(
    context: Context,
    token: Token,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<ItemFields, Problem>,
) -> Result<(StatusCode, Json<ItemUnits>), Problem> {
    let fields = arrived(fields)?;
    let (context, user) = context.user_after_body(&token).await?;
    let (key, item) = (key?, fields?.0.parse::<NewItem>()?);
    let (keyed, command) = item.command(&key, &user)?;
    crate::currency::before_listing(&context, context.deadline).await?;
    let registered = context.databases.change_product(context.deadline, Some(keyed), command).await?;
    let registered = expected!(product::ItemRegistered, registered)?;
    let status = if registered.merged { StatusCode::OK } else { StatusCode::CREATED };
    Ok((status, Json(ItemUnits::new(registered.id, registered.quantity))))
}

/// Change the price, name, keywords, condition or details of one of your items.
#[utoipa::path(patch, path = "/v1/items/{item_id}", tag = "items", security(("session" = [])),
    operation_id = "edit_item", request_body = ItemEdit,
    params(("item_id" = String, Path, example = "3-17")), responses(
    (status = 200, description = "The changed item", body = Item),
    (status = 403, description = "`not_owner`", body = ProblemBody),
    (status = 404, description = "`item_not_found`", body = ProblemBody),
))]
pub async fn edit(
    context: Context,
    token: Token,
    path: PathId,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<ItemFields, Problem>,
) -> Result<Json<Item>, Problem> {
    let fields = arrived(fields)?;
    let (context, user) = context.user_after_body(&token).await?;
    let (key, ItemFields(fields), item) = (key?, fields?, path.item()?);
    let (keyed, command) = fields.parse::<ItemEdit>()?.command(&key, &user, item)?;
    Ok(Json(context.databases.edit_item(context.deadline, keyed, command).await?.into()))
}

/// Add units to one of your items, or take some away.
#[utoipa::path(post, path = "/v1/items/{item_id}/units", tag = "items", security(("session" = [])),
    request_body = UnitsChange, params(("item_id" = String, Path, example = "3-17")), responses(
    (status = 200, description = "Units on sale now", body = ItemUnits),
    (status = 403, description = "`not_owner`", body = ProblemBody),
    (status = 404, description = "`item_not_found`", body = ProblemBody),
    (status = 409, description = "`insufficient_stock`", body = ProblemBody),
))]
pub async fn update_units(
    context: Context,
    token: Token,
    path: PathId,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<Fields, Problem>,
) -> Result<Json<ItemUnits>, Problem> {
    let fields = arrived(fields)?;
    let (context, user) = context.user_after_body(&token).await?;
    let (key, fields, item) = (key?, fields?, path.item()?);
    let wanted: UnitsChange = fields.parse()?;
    let text = item.to_string();
    let request: [&[u8]; 3] = [b"update units", text.as_bytes(), &wanted.delta.to_be_bytes()];
    let idempotency = key.idempotency(&user.scope, &request);
    let command =
        command::Body::UpdateUnits(UpdateUnits { seller_id: user.id, item: Some(item), delta: wanted.delta });
    let updated = context.databases.change_product(context.deadline, Some(idempotency), command).await?;
    let updated = expected!(product::UnitsUpdated, updated)?;
    Ok(Json(ItemUnits::new(updated.id, updated.quantity)))
}

/// Take one of your items off sale.
#[utoipa::path(delete, path = "/v1/items/{item_id}", operation_id = "remove_item", tag = "items", security(("session" = [])),
    params(("item_id" = String, Path, example = "3-17")), responses(
    (status = 204, description = "It is off sale"),
    (status = 403, description = "`not_owner`", body = ProblemBody),
    (status = 404, description = "`item_not_found`", body = ProblemBody),
))]
pub async fn remove(
    context: Context,
    token: Token,
    path: PathId,
    query: Result<NoQuery, Problem>,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<NoFields, Problem>,
) -> Result<StatusCode, Problem> {
    let fields = arrived(fields)?;
    let (context, user) = context.user_after_body(&token).await?;
    let (NoQuery, key, NoFields) = (query?, key?, fields?);
    let item = path.item()?;
    let idempotency = key.idempotency(&user.scope, &[b"take off sale", item.to_string().as_bytes()]);
    let command = command::Body::RemoveItem(RemoveItem { seller_id: user.id, item: Some(item) });
    let done = context.databases.change_product(context.deadline, Some(idempotency), command).await?;
    expected!(product::Done, done)?;
    Ok(StatusCode::NO_CONTENT)
}
