//! `PUT /items/{item_id}/feedback`: one replaceable vote per buyer and item.

use agora_db_client::CallError;
use agora_proto::v1::product::{GiveFeedback, Vote, command};
use axum::Json;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::app::Context;
use crate::auth::token::Token;
use crate::databases::expected;
use crate::idempotency::IdempotencyKey;
use crate::problem::{Problem, ProblemBody};
use crate::rest::body::arrived;
use crate::rest::fields::{self, Fields};
use crate::rest::path::PathId;
use crate::votes::{has_bought, keep_if_bought};

/// A vote.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewVote {
    #[schema(value_type = String)]
    #[serde(deserialize_with = "vote")]
    vote: Vote,
}

fn vote<'de, D: Deserializer<'de>>(field: D) -> Result<Vote, D::Error> {
    fields::either(field, [("up", Vote::Up), ("down", Vote::Down)])
}

/// An item's vote totals.
#[derive(Serialize, ToSchema)]
pub struct ItemVotes {
    /// The number of up votes.
    thumbs_up: u64,
    /// The number of down votes.
    thumbs_down: u64,
}

/// Vote on an item. A later vote of the same buyer replaces it.
#[utoipa::path(put, path = "/v1/items/{item_id}/feedback", operation_id = "give_feedback", tag = "feedback",
    security(("session" = [])),
    request_body = NewVote, params(("item_id" = String, Path, example = "3-17")), responses(
    (status = 200, description = "The item's vote totals", body = ItemVotes),
    (status = 403, description = "`purchase_required`: this shop takes votes only on items that you bought", body = ProblemBody),
    (status = 404, description = "`item_not_found`", body = ProblemBody),
))]
pub async fn give(
    context: Context,
    token: Token,
    path: PathId,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<Fields, Problem>,
) -> Result<Json<ItemVotes>, Problem> {
    // Restart the deadline now that the body has arrived. The claim below checks the session.
    let (context, fields) = (context.renew_deadline(), arrived(fields)?);
    let request = async {
        let (key, fields, item) = (key?, fields?, path.item()?);
        Ok((key, item, fields.parse::<NewVote>()?))
    };
    let (caller, (key, item, new)) = context.caller(token, request).await?;
    let text = item.to_string();
    let request: [&[u8]; 3] = [b"give feedback", text.as_bytes(), new.vote.as_str_name().as_bytes()];
    let idempotency = key.idempotency(&caller.user.scope, &request);
    context.claim(&key, &caller, &idempotency).await?;
    let (needs_purchase, buyer_id) = (context.shop.feedback_needs_purchase, caller.user.id);
    if needs_purchase
        && !has_bought(&context.databases, context.renew_deadline().deadline, buyer_id, item).await?
    {
        return Err(Problem::purchase_required());
    }
    let context = context.renew_deadline();
    let command =
        command::Body::GiveFeedback(GiveFeedback { buyer_id, item: Some(item), vote: new.vote.into() });
    let given = context.databases.change_product(context.deadline, Some(idempotency), command).await?;
    let votes = expected!(product::Feedback, given)?;
    if needs_purchase {
        let kept =
            keep_if_bought(&context.databases.patient(), context.renew_deadline().deadline, buyer_id, item)
                .await;
        if !kept.map_err(|failure| CallError::OutcomeUnknown(failure.to_string()))? {
            return Err(Problem::purchase_required());
        }
    }
    Ok(Json(ItemVotes { thumbs_up: votes.thumbs_up, thumbs_down: votes.thumbs_down }))
}
