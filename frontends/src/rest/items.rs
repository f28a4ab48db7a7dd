//! A seller's operations on items.
//!
//! The product database knows no sessions, so mutations authenticate here. They do so after the body has
//! arrived, because a slow body may arrive after a logout.

use agora_proto::Cents;
use agora_proto::common::ItemId;
use agora_proto::key_hash;
use agora_proto::limits::{
    CATEGORY_MAX, ITEM_NAME_CHARS, KEYWORD_CHARS, KEYWORDS, PRICE_MAX_CENTS, UNITS_MAX,
};
use agora_proto::product::{
    ChangePrice, Condition, EditItem, KeywordList, ListItemsOfSeller, RegisterItem, RemoveItem, UpdateUnits,
    command, query,
};
use axum::Json;
use axum::http::StatusCode;
use serde::{Deserialize, Deserializer};
use utoipa::ToSchema;

use crate::app::{Caller, Context, User};
use crate::auth::token::Token;
use crate::databases::{Keyed, expected};
use crate::idempotency::IdempotencyKey;
use crate::problem::{Problem, ProblemBody};
use crate::rest::body::{NoFields, arrived};
use crate::rest::cursor::{self, Listing};
use crate::rest::fields::{self, Fields};
use crate::rest::path::PathId;
use crate::rest::query::{NoQuery, Page, RawQuery};
use crate::rest::types::{CONDITIONS, Item, ItemPage, ItemUnits, Keyword};

const QUANTITY_MAX: i64 = UNITS_MAX.cast_signed();

/// An item to be put on sale.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewItem {
    #[schema(min_length = 1, max_length = 32)]
    #[serde(deserialize_with = "fields::name::<_, _, ITEM_NAME_CHARS>")]
    name: String,
    #[schema(maximum = 2_147_483_647)]
    #[serde(deserialize_with = "fields::integer::<_, _, 0, { CATEGORY_MAX as i64 }>")]
    category: u32,
    /// At most five search keywords of at most eight characters each. Case and order are ignored.
    #[schema(max_items = 5, value_type = Vec<Keyword>)]
    #[serde(deserialize_with = "keywords")]
    keywords: Vec<String>,
    #[schema(value_type = String)]
    #[serde(deserialize_with = "condition")]
    condition: Condition,
    /// The price of a unit in dollars, with at most two decimals.
    #[schema(value_type = String, example = "12.34")]
    #[serde(deserialize_with = "price")]
    price: Cents,
    #[schema(minimum = 0, maximum = 1_000_000_000)]
    #[serde(deserialize_with = "fields::integer::<_, _, 0, QUANTITY_MAX>")]
    quantity: u64,
}

fn keywords<'de, D: Deserializer<'de>, T: From<Vec<String>>>(field: D) -> Result<T, D::Error> {
    let expected = format_args!(
        "a list of at most {KEYWORDS} strings of 1 to {KEYWORD_CHARS} characters each, none of them blank"
    );
    fields::convert(field, expected, |value| {
        let values = value.as_array().filter(|values| values.len() <= KEYWORDS)?;
        values
            .iter()
            .map(fields::name::<_, String, KEYWORD_CHARS>)
            .collect::<Result<_, _>>()
            .ok()
            .map(T::from)
    })
}

fn condition<'de, D: Deserializer<'de>, T: From<Condition>>(field: D) -> Result<T, D::Error> {
    fields::either(field, CONDITIONS).map(T::from)
}

fn price<'de, D: Deserializer<'de>, T: From<Cents>>(field: D) -> Result<T, D::Error> {
    let max = Cents(PRICE_MAX_CENTS);
    let expected = format_args!("a string like \"12.34\", more than \"0\" and at most \"{max}\"");
    fields::convert(field, expected, |value| {
        value.as_str()?.parse().ok().filter(|price| (Cents(1)..=max).contains(price)).map(T::from)
    })
}

/// The fields to change: at least one.
// Generated clients know it, and its operation, by these names.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewPrice)]
pub struct ItemEdit {
    /// The price of a unit in dollars, with at most two decimals.
    #[schema(value_type = String, required = false, example = "12.34")]
    #[serde(default, deserialize_with = "price")]
    price: Option<Cents>,
    #[schema(nullable = false, min_length = 1, max_length = 32)]
    #[serde(default, deserialize_with = "fields::name::<_, _, ITEM_NAME_CHARS>")]
    name: Option<String>,
    /// Replaces all keywords.
    #[schema(value_type = Vec<Keyword>, required = false, max_items = 5)]
    #[serde(default, deserialize_with = "keywords")]
    keywords: Option<Vec<String>>,
    #[schema(value_type = String, required = false)]
    #[serde(default, deserialize_with = "condition")]
    condition: Option<Condition>,
}

impl ItemEdit {
    fn command(
        self,
        key: &IdempotencyKey,
        seller: &User,
        item: ItemId,
    ) -> Result<(Keyed, command::Body), Problem> {
        let (id, item, seller_id) = (item.to_string(), Some(item), seller.id);
        // A price alone has its own command, which is cheaper and works at any cluster version.
        if let ItemEdit { price, name: None, keywords: None, condition: None } = self {
            let missing =
                || Problem::field("price", "give at least one of price, name, keywords and condition");
            let Cents(price_cents) = price.ok_or_else(missing)?;
            let keyed =
                key.idempotency(&seller.scope, &[b"change price", id.as_bytes(), &price_cents.to_be_bytes()]);
            return Ok((keyed, command::Body::ChangePrice(ChangePrice { seller_id, item, price_cents })));
        }
        let edit = command::Body::EditItem(EditItem {
            seller_id,
            item,
            name: self.name,
            keywords: self.keywords.map(|words| KeywordList { words }),
            condition: self.condition.map(i32::from),
            price_cents: self.price.map(|price| price.0),
        });
        let mut request = Vec::new();
        edit.encode(&mut request);
        Ok((key.idempotency(&seller.scope, &[b"edit item", &request]), edit))
    }
}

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
/// If you already sell one with the same name, category, keywords, condition and price, the units are added
/// to it. The case and order of keywords are ignored.
#[utoipa::path(post, path = "/v1/items", operation_id = "register_item", tag = "items",
    security(("session" = [])), request_body = NewItem, responses(
    (status = 201, description = "It is on sale", body = ItemUnits),
    (status = 200, description = "The units were added to an identical item", body = ItemUnits),
))]
pub async fn register(
    context: Context,
    token: Token,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<Fields, Problem>,
) -> Result<(StatusCode, Json<ItemUnits>), Problem> {
    let fields = arrived(fields)?;
    let (context, user) = context.user_after_body(&token).await?;
    let (key, item) = (key?, fields?.parse::<NewItem>()?);
    let keywords: Vec<&[u8]> = item.keywords.iter().map(String::as_bytes).collect();
    let request: [&[u8]; 7] = [
        b"put on sale",
        item.name.as_bytes(),
        &item.category.to_be_bytes(),
        &key_hash(&keywords),
        item.condition.as_str_name().as_bytes(),
        &item.price.0.to_be_bytes(),
        &item.quantity.to_be_bytes(),
    ];
    let idempotency = key.idempotency(&user.scope, &request);
    let command = command::Body::RegisterItem(RegisterItem {
        seller_id: user.id,
        name: item.name,
        category: item.category,
        keywords: item.keywords,
        condition: item.condition.into(),
        price_cents: item.price.0,
        quantity: item.quantity,
    });
    let registered = context.databases.change_product(context.deadline, Some(idempotency), command).await?;
    let registered = expected!(product::ItemRegistered, registered)?;
    let status = if registered.merged { StatusCode::OK } else { StatusCode::CREATED };
    Ok((status, Json(ItemUnits::new(registered.id, registered.quantity))))
}

/// List your items, including sold-out ones, in the order of their ids.
#[utoipa::path(get, path = "/v1/items", operation_id = "list_items", tag = "items", security(("session" = [])), params(
    ("limit" = Option<u32>, Query, description = "Page size, 1 to 100", maximum = 100, minimum = 1),
    ("cursor" = Option<String>, Query, description = "The previous page's `next_cursor`"),
), responses((status = 200, description = "One page of results", body = ItemPage)))]
pub async fn list(context: Context, caller: Caller, query: RawQuery) -> Result<Json<ItemPage>, Problem> {
    let Page { limit, cursor } = query.parse()?;
    let after = cursor.map(|text| item_of(&text)).transpose()?;
    let query = query::Body::ListItemsOfSeller(ListItemsOfSeller { seller_id: caller.user.id, limit, after });
    let page = expected!(product::ItemPage, context.databases.query_product(context.deadline, query).await?)?;
    let next =
        page.next_item.map(|id| cursor::encode(Listing::OwnItems, b"", (id.category.into(), id.number)));
    Ok(Json(ItemPage { items: page.items.into_iter().map(Item::from).collect(), next_cursor: next }))
}

fn item_of(text: &str) -> Result<ItemId, Problem> {
    let (category, number) = cursor::decode(Listing::OwnItems, b"", text)?;
    let category = u32::try_from(category).map_err(|_| Problem::field("cursor", "invalid cursor"))?;
    Ok(ItemId { category, number })
}

/// Change the price, name, keywords or condition of one of your items.
#[utoipa::path(patch, path = "/v1/items/{item_id}", tag = "items", security(("session" = [])),
    operation_id = "change_price", request_body = ItemEdit,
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
    fields: Result<Fields, Problem>,
) -> Result<Json<Item>, Problem> {
    let fields = arrived(fields)?;
    let (context, user) = context.user_after_body(&token).await?;
    let (key, fields, item) = (key?, fields?, path.item()?);
    let (idempotency, command) = fields.parse::<ItemEdit>()?.command(&key, &user, item)?;
    let changed = context.databases.change_product(context.deadline, Some(idempotency), command).await?;
    Ok(Json(expected!(product::Item, changed)?.into()))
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(name: &str, value: &Value) -> Result<ItemEdit, Problem> {
        fields::object(json!({name: value})).unwrap().parse()
    }

    #[test]
    fn edits_are_validated_and_reject_null() {
        assert_eq!(parse("price", &json!("12.3")).unwrap().price, Some(Cents(1230)));
        assert_eq!(parse("keywords", &json!(["a", "bcd"])).unwrap().keywords.unwrap(), ["a", "bcd"]);
        for (name, values) in [
            ("price", json!([12.34, 12, "0", "0.00", "-1", "1.234", "100000000.01", "1e2", "", null, "NaN"])),
            ("keywords", json!([vec!["a"; KEYWORDS + 1], ["123456789"], [""], [" "], [1], null, "a", {}])),
            ("condition", json!([null, {"new": null}])),
        ] {
            for value in values.as_array().unwrap() {
                assert_eq!(parse(name, value).err().unwrap().at_fault(), Some(name), "{value}");
            }
        }
    }
}
