//! `/saved-cart`: the session's cart, kept for the buyer's next logins.

use agora_proto::v1::customer::{GetCart, SaveCart, command, query};
use axum::Json;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::app::Context;
use crate::auth::token::Token;
use crate::databases::expected;
use crate::idempotency::IdempotencyKey;
use crate::problem::{Problem, ProblemBody};
use crate::rest::body::{OptionalFields, arrived};
use crate::rest::fields;
use crate::rest::query::NoQuery;

/// The precondition for overwriting the saved cart.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SavedCartExpected {
    /// The version to overwrite. Defaults to the one that this session last saw.
    #[serde(default, deserialize_with = "version")]
    expected_version: Option<u64>,
}

pub fn version<'de, D: Deserializer<'de>>(field: D) -> Result<Option<u64>, D::Error> {
    fields::nullable(field, "a whole number from 0", |value| value.as_u64())
}

/// The cart was saved.
#[derive(Serialize, ToSchema)]
pub struct SavedCart {
    /// The new version of the saved cart.
    saved_version: u64,
}

/// Overwrite the saved cart with the session's cart, unless another session has saved meanwhile.
#[utoipa::path(put, path = "/v1/saved-cart", operation_id = "save_cart", tag = "cart", security(("session" = [])),
    request_body = Option<SavedCartExpected>, responses(
    (status = 200, description = "It is saved", body = SavedCart),
    (status = 409, description = "`saved_cart_conflict`: to overwrite the saved cart, fetch the cart and send its `saved_version`", body = ProblemBody),
))]
pub async fn save(
    context: Context,
    token: Token,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<OptionalFields, Problem>,
) -> Result<Json<SavedCart>, Problem> {
    let (context, fields) = (context.renew_deadline(), arrived(fields)?);
    let request = async { Ok((key?, fields?.0.parse::<SavedCartExpected>()?)) };
    let (caller, (key, expected)) = context.caller(token, request).await?;
    let version = expected.expected_version.map_or_else(|| "seen".to_owned(), |version| version.to_string());
    let idempotency = key.idempotency(&caller.user.scope, &[b"save cart", version.as_bytes()]);
    let command = command::Body::SaveCart(SaveCart {
        token_hash: caller.token.hash(),
        expected_version: expected.expected_version,
    });
    let saved = context.execute_as(&caller, idempotency, command).await?;
    Ok(Json(SavedCart { saved_version: expected!(customer::CartSaved, saved)?.saved_version }))
}

/// The saved cart, which the next login copies.
#[derive(Serialize, ToSchema)]
pub struct SavedLines {
    lines: Vec<SavedLine>,
    /// 0 if it was never saved.
    saved_version: u64,
}

/// A line of the saved cart.
#[derive(Serialize, ToSchema)]
pub struct SavedLine {
    item_id: String,
    quantity: u32,
}

/// Show the saved cart, for example to merge it after a conflict.
#[utoipa::path(get, path = "/v1/saved-cart", operation_id = "show_saved_cart", tag = "cart", security(("session" = [])),
    responses((status = 200, description = "The saved cart", body = SavedLines)))]
pub async fn show(
    context: Context,
    token: Token,
    no_query: Result<NoQuery, Problem>,
) -> Result<Json<SavedLines>, Problem> {
    let cart = async {
        no_query?;
        let query = query::Body::GetSavedCart(GetCart { token_hash: token.hash() });
        Ok::<_, Problem>(expected!(
            customer::Cart,
            context.databases.query_customer(context.deadline, query).await?
        )?)
    };
    let cart = context.in_session(&token, cart).await?;
    let lines = cart
        .lines
        .iter()
        .map(|it| SavedLine { item_id: it.item.unwrap_or_default().to_string(), quantity: it.quantity });
    Ok(Json(SavedLines { lines: lines.collect(), saved_version: cart.saved_version }))
}
