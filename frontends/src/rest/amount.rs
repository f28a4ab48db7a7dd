//! `GET /amount`: the price parser of the import and the CLIs, for clients that cannot link it.

use agora_catalog::typed::Amount;
use axum::Json;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::app::Context;
use crate::problem::{Problem, ProblemBody};
use crate::rest::query::{RawQuery, string};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Typed {
    #[serde(default, deserialize_with = "string")]
    text: Option<String>,
}

/// An amount in the shop's currency.
#[derive(Serialize, ToSchema)]
pub struct ReadAmount {
    /// As the other operations take it.
    #[schema(example = "1299.50")]
    amount: String,
}

/// Read an amount as a person typed it.
#[utoipa::path(get, path = "/v1/amount", tag = "items",
    params(("text" = String, Query, example = "$1,299.50")),
    responses(
    (status = 200, description = "The amount", body = ReadAmount),
    (status = 422, description = "`invalid_field`: it is ambiguous, or no amount in this currency", body = ProblemBody),
))]
pub async fn read_amount(context: Context, query: RawQuery) -> Result<Json<ReadAmount>, Problem> {
    let Typed { text } = query.parse()?;
    let amount = Amount::parse(&text.unwrap_or_default()).and_then(|it| it.in_shop(context.shop.currency));
    Ok(Json(ReadAmount { amount: amount.map_err(|why| Problem::field("text", why))?.to_string() }))
}
