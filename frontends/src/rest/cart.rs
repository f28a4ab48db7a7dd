//! A session's cart. The customer database stores its lines; names, prices and stock are read from the
//! product database for each response.

use std::collections::HashMap;
use std::pin::pin;

use agora_proto::Cents;
use agora_proto::common::ItemId;
use agora_proto::quote::{self, Quote, QuotedLine};
use agora_proto::v1::customer::{self, AddToCart, ClearCart, GetCart, RemoveFromCart, command};
use agora_proto::v1::product::{self, DescribedItem};
use axum::Json;
use axum::http::StatusCode;
use futures::future::{Either, maybe_done, select};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::app::Context;
use crate::auth::token::Token;
use crate::databases::{Databases, expected};
use crate::idempotency::IdempotencyKey;
use crate::problem::{Problem, ProblemBody};
use crate::rest::body::{NoFields, arrived};
use crate::rest::fields::{self, Fields};
use crate::rest::items::lookup;
use crate::rest::path::PathId;
use crate::rest::query::{NoQuery, RawQuery, number};
use crate::rest::search;
use crate::rest::types::CONDITIONS;

/// Shown for a removed item, whose name is no longer stored.
const REMOVED_ITEM_NAME: &str = "(no longer available)";

/// A cart as it would be bought now.
#[derive(Debug, Serialize, ToSchema)]
pub struct Cart {
    /// In order of item id.
    pub lines: Vec<CartLine>,
    /// At current prices, excluding items that are off sale.
    #[schema(example = "24.68")]
    pub total: String,
    /// The version of the saved cart, or 0 if none was saved.
    pub saved_version: u64,
    /// Stands for all that this cart shows, but for the stock. Send it with the purchase.
    pub quote: String,
}

/// An item in a cart.
#[derive(Debug, Serialize, ToSchema)]
pub struct CartLine {
    /// The item.
    #[schema(example = "3-17")]
    pub item_id: String,
    /// The item's name; "(no longer available)" if it was taken off sale.
    pub name: String,
    /// `new` or `used`; absent if it was taken off sale.
    #[schema(nullable = false, example = "new")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub condition: Option<&'static str>,
    /// The price of a unit now; "0.00" if it was taken off sale.
    #[schema(example = "12.34")]
    pub price: String,
    /// Units in the cart.
    pub quantity: u32,
    /// Units on sale now; 0 if it was taken off sale.
    pub available: u64,
    /// The item's full name, if set.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// The item's picture, if set.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image_url: String,
}

/// Units to add to the cart.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CartAddition {
    #[schema(value_type = String, example = "3-17")]
    #[serde(deserialize_with = "item_id")]
    item_id: ItemId,
    /// No more than are in stock, and at most a million of one item.
    #[schema(minimum = 1, maximum = 1_000_000)]
    #[serde(deserialize_with = "fields::integer::<_, _, 1, { u32::MAX as i64 }>")]
    quantity: u32,
}

fn item_id<'de, D: Deserializer<'de>>(field: D) -> Result<ItemId, D::Error> {
    fields::convert(field, "a string like \"3-17\"", |value| value.as_str()?.parse().ok())
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Removal {
    #[serde(deserialize_with = "number::<_, _, 1, { u32::MAX }>")]
    quantity: Option<u32>,
}

/// Show the session's cart.
#[utoipa::path(get, path = "/v1/cart", operation_id = "get_cart", tag = "cart", security(("session" = [])),
    responses((status = 200, description = "The cart", body = Cart)))]
pub async fn show(
    context: Context,
    token: Token,
    query: Result<NoQuery, Problem>,
) -> Result<Json<Cart>, Problem> {
    let get = customer::query::Body::GetCart(GetCart { token_hash: token.hash() });
    let cart = async {
        query?;
        // The two reads need no order, so the likely items are read beside the lines.
        let likely = context.sessions.cart(&token);
        let mut items = pin!(maybe_done(async {
            match likely.as_slice() {
                [] => Ok(Vec::new()),
                ids => lookup::by_ids(&context.databases, context.deadline, ids.to_vec()).await,
            }
        }));
        let lines = pin!(context.databases.query_customer(context.deadline, get));
        let cart = match select(lines, items.as_mut()).await {
            Either::Left((cart, _)) => cart,
            Either::Right(((), lines)) => lines.await,
        };
        let (cart, mut seen) = (expected!(customer::Cart, cart?)?, Vec::new());
        // A cart that was emptied meanwhile must not wait for a product database that is down.
        if cart.lines.iter().filter_map(|line| line.item).any(|id| likely.contains(&id)) {
            items.as_mut().await;
            seen = items.take_output().transpose()?.unwrap_or_default();
        }
        with_items(&context, &context.databases, &token, cart, seen).await
    };
    context.in_session(&token, cart).await.map(Json)
}

/// Put units of an item into the cart: no more than are in stock.
#[utoipa::path(post, path = "/v1/cart/items", operation_id = "add_to_cart", tag = "cart",
    security(("session" = [])), request_body = CartAddition,
    responses(
    (status = 200, description = "The cart", body = Cart),
    (status = 404, description = "`item_not_found`", body = ProblemBody),
    (status = 409, description = "`insufficient_stock`, `cart_full`", body = ProblemBody),
))]
pub async fn add(
    context: Context,
    token: Token,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<Fields, Problem>,
) -> Result<Json<Cart>, Problem> {
    let (context, fields) = (context.renew_deadline(), arrived(fields)?);
    let stock = async {
        let (key, addition) = (key?, fields?.parse::<CartAddition>()?);
        let item = search::item(&context, addition.item_id).await?;
        Ok::<_, Problem>((key, addition, item))
    };
    let (caller, (key, addition, item)) = context.caller(token, stock).await?;
    let text = addition.item_id.to_string();
    let request: [&[u8]; 3] = [b"add to cart", text.as_bytes(), &addition.quantity.to_be_bytes()];
    let idempotency = key.idempotency(&caller.user.scope, &request);
    let command = command::Body::AddToCart(AddToCart {
        token_hash: caller.token.hash(),
        item: Some(addition.item_id),
        quantity: addition.quantity,
        // Sent even for a missing item, so that a retry gets the first response.
        available: item.as_ref().and_then(|found| found.item.as_ref()).map(|item| item.quantity),
    });
    let added = context.execute_as(&caller, idempotency, command).await?;
    changed(&context, &caller.token, expected!(customer::Cart, added)?, item).await
}

/// Take units of an item out of the cart.
#[utoipa::path(delete, path = "/v1/cart/items/{item_id}", operation_id = "remove_from_cart", tag = "cart",
    security(("session" = [])), params(
    ("item_id" = String, Path, example = "3-17"),
    ("quantity" = Option<u32>, Query, description = "Units to remove; all if omitted", minimum = 1),
), responses(
    (status = 200, description = "The cart", body = Cart),
    (status = 409, description = "`not_in_cart`: the cart has fewer units than that", body = ProblemBody),
))]
pub async fn remove(
    context: Context,
    token: Token,
    path: PathId,
    query: RawQuery,
    key: Result<IdempotencyKey, Problem>,
    body: Result<NoFields, Problem>,
) -> Result<Json<Cart>, Problem> {
    let body = arrived(body)?;
    let request = async {
        let (key, NoFields, item) = (key?, body?, path.item()?);
        let Removal { quantity } = query.parse()?;
        Ok((key, item, quantity))
    };
    let (caller, (key, item, quantity)) = context.caller(token, request).await?;
    context.databases.require_product()?;
    let units = quantity.map_or_else(|| "all".to_owned(), |quantity| quantity.to_string());
    let text = item.to_string();
    let request: [&[u8]; 3] = [b"remove from cart", text.as_bytes(), units.as_bytes()];
    let idempotency = key.idempotency(&caller.user.scope, &request);
    let command = command::Body::RemoveFromCart(RemoveFromCart {
        token_hash: caller.token.hash(),
        item: Some(item),
        quantity,
    });
    let removed = context.execute_as(&caller, idempotency, command).await?;
    changed(&context, &caller.token, expected!(customer::Cart, removed)?, None).await
}

/// Empty the session's cart, and the saved cart.
#[utoipa::path(delete, path = "/v1/cart", operation_id = "clear_cart", tag = "cart", security(("session" = [])),
    responses((status = 204, description = "Both are empty")))]
pub async fn clear(
    context: Context,
    token: Token,
    query: Result<NoQuery, Problem>,
    key: Result<IdempotencyKey, Problem>,
    body: Result<NoFields, Problem>,
) -> Result<StatusCode, Problem> {
    let body = arrived(body)?;
    let (caller, key) = context.caller(token, async { query.and(body).and(key) }).await?;
    let idempotency = key.idempotency(&caller.user.scope, &[b"clear cart"]);
    let command = command::Body::ClearCart(ClearCart { token_hash: caller.token.hash() });
    let done = context.execute_as(&caller, idempotency, command).await?;
    expected!(customer::Done, done)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Renders the cart after a mutation. It has taken effect, so this waits out overload and never reports that
/// nothing happened.
async fn changed(
    context: &Context,
    token: &Token,
    cart: customer::Cart,
    seen: Option<DescribedItem>,
) -> Result<Json<Cart>, Problem> {
    with_items(context, &context.databases.patient(), token, cart, Vec::from_iter(seen))
        .await
        .map(Json)
        .map_err(|_| Problem::outcome_unknown())
}

/// Joins the cart with its items. This request has read some `items` already, which saves the query for most
/// carts.
async fn with_items(
    context: &Context,
    databases: &Databases,
    token: &Token,
    cart: customer::Cart,
    mut items: Vec<DescribedItem>,
) -> Result<Cart, Problem> {
    let mut ids: Vec<ItemId> = cart.lines.iter().filter_map(|line| line.item).collect();
    context.sessions.note_cart(token, &ids);
    ids.retain(|id| items.iter().all(|item| id_of(item) != Some(*id)));
    if !ids.is_empty() {
        items.extend(lookup::by_ids(databases, context.deadline, ids).await?);
    }
    Ok(join(cart, items))
}

fn id_of(found: &DescribedItem) -> Option<ItemId> {
    found.item.as_ref()?.id
}

fn join(cart: customer::Cart, items: Vec<DescribedItem>) -> Cart {
    let items: HashMap<ItemId, DescribedItem> =
        items.into_iter().filter_map(|item| Some((id_of(&item)?, item))).collect();
    let removed = product::Item { name: REMOVED_ITEM_NAME.into(), ..product::Item::default() };
    let no_details = product::Details::default();
    let shown = Vec::from_iter(cart.lines.iter().map(|line| {
        let id = line.item.unwrap_or_default();
        let found = items.get(&id);
        let item = found.and_then(|it| it.item.as_ref()).unwrap_or(&removed);
        let details = found.and_then(|it| it.details.as_ref()).unwrap_or(&no_details);
        let quoted = QuotedLine {
            item: id,
            quantity: line.quantity,
            price_cents: item.price_cents,
            condition: item.condition(),
            name: &item.name,
            title: &details.title,
            image_url: &details.image_url,
        };
        (quoted, item.quantity)
    }));
    let amounts = shown.iter().map(|(line, _)| line.price_cents.saturating_mul(line.quantity.into()));
    let total = Cents(amounts.fold(0, u64::saturating_add)).to_string();
    let quote = Quote {
        saved_version: cart.copied_version,
        terms: quote::terms(shown.iter().map(|(line, _)| *line)),
    };
    let lines = shown.into_iter().map(|(line, available)| CartLine {
        item_id: line.item.to_string(),
        name: line.name.into(),
        condition: CONDITIONS.iter().find(|(_, it)| *it == line.condition).map(|(name, _)| *name),
        price: Cents(line.price_cents).to_string(),
        quantity: line.quantity,
        available,
        title: line.title.into(),
        image_url: line.image_url.into(),
    });
    Cart { lines: lines.collect(), total, saved_version: cart.saved_version, quote: quote.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_item_stays_in_the_cart_but_not_in_the_total() {
        let id = |number| Some(ItemId { category: 3, number });
        let line = |number, quantity| customer::CartLine { item: id(number), quantity };
        let cart =
            customer::Cart { lines: vec![line(1, 2), line(2, 5)], saved_version: 4, copied_version: 3 };
        let lamp = product::Item {
            id: id(1),
            name: "Lamp".into(),
            price_cents: 1250,
            quantity: 7,
            ..Default::default()
        };
        let shown = join(cart, vec![DescribedItem { item: Some(lamp), ..Default::default() }]);
        assert!(shown.quote.starts_with("3-"));
        assert_eq!(
            serde_json::to_value(&shown).unwrap(),
            serde_json::json!({
                "lines": [
                    {"item_id": "3-1", "name": "Lamp", "price": "12.50", "quantity": 2, "available": 7},
                    {"item_id": "3-2", "name": "(no longer available)", "price": "0.00", "quantity": 5, "available": 0},
                ],
                "total": "25.00", "saved_version": 4, "quote": shown.quote,
            })
        );
    }
}
