//! Cancelling, shipping and refunding a line of a purchase.

use std::time::{Duration, Instant};

use agora_proto::common::{Code, Role};
use agora_proto::limits::TRACKING_CHARS;
use agora_proto::v1::customer::{self, ChangeLine, LineState, RefundStep, command};
use axum::Json;
use futures::FutureExt;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::app::{Caller, Context};
use crate::auth::token::Token;
use crate::databases::{Failure, Keyed, expected};
use crate::idempotency::IdempotencyKey;
use crate::problem::{Problem, ProblemBody};
use crate::purchase::refund::RefundSteps;
use crate::rest::body::{OptionalFields, arrived};
use crate::rest::fields::{self, Fields};
use crate::rest::path::LinePath;

/// Both are well within a refund's lease. The response does not wait longer for the money.
const RETURN_TIMEOUT: Duration = Duration::from_secs(3);
const REPAY_TIMEOUT: Duration = Duration::from_secs(2);

/// How far a line has come.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum LineStatus {
    Paid,
    Shipped,
    Cancelled,
    Refunded,
}

impl LineStatus {
    pub fn of(state: &LineState) -> Self {
        match state.status() {
            customer::LineStatus::Shipped => LineStatus::Shipped,
            customer::LineStatus::Cancelled => LineStatus::Cancelled,
            customer::LineStatus::Refunded => LineStatus::Refunded,
            _ => LineStatus::Paid,
        }
    }

    pub fn to_wire(self) -> i32 {
        i32::from(match self {
            LineStatus::Paid => customer::LineStatus::Paid,
            LineStatus::Shipped => customer::LineStatus::Shipped,
            LineStatus::Cancelled => customer::LineStatus::Cancelled,
            LineStatus::Refunded => customer::LineStatus::Refunded,
        })
    }
}

/// The tracking note, if there is one.
pub fn tracking(state: &LineState) -> Option<String> {
    Some(state.tracking.clone()).filter(|note| !note.is_empty())
}

/// Set only while the money is not back.
pub fn refund_pending(state: &LineState) -> Option<bool> {
    (state.pending() != RefundStep::None).then_some(true)
}

/// Whether the line's money is back.
pub fn is_repaid(state: &LineState) -> bool {
    matches!(LineStatus::of(state), LineStatus::Cancelled | LineStatus::Refunded)
        && state.pending() == RefundStep::None
}

/// The status that the call gave the line.
#[derive(Serialize, ToSchema)]
pub struct LineChanged {
    status: LineStatus,
}

/// A cancellation has no fields.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Cancellation {}

/// A shipment.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Shipment {
    /// A note for the buyer, such as the carrier and the parcel's number.
    #[schema(max_length = 255, value_type = Option<String>)]
    #[serde(default, deserialize_with = "note")]
    tracking: String,
}

pub fn note<'de, D: Deserializer<'de>>(field: D) -> Result<String, D::Error> {
    let note = fields::optional_text(field)?;
    if note.is_empty() {
        return Ok(note);
    }
    fields::text::<_, TRACKING_CHARS>(serde_json::Value::from(note)).map_err(Error::custom)
}

/// A refund of the line's whole amount.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRefund {
    /// Put the units back on sale. False by default.
    #[serde(default, deserialize_with = "flag")]
    restock: Option<bool>,
}

fn flag<'de, D: Deserializer<'de>>(field: D) -> Result<Option<bool>, D::Error> {
    fields::nullable(field, "true or false", |value| value.as_bool())
}

/// Cancel a line that is not shipped yet. Its units go back on sale, and its money back to you.
#[utoipa::path(post, path = "/v1/purchases/{purchase_id}/lines/{item_id}/cancel", operation_id = "cancel_line",
    tag = "purchases", security(("session" = [])), request_body = Option<Cancellation>,
    params(("purchase_id" = String, Path, format = "uuid"), ("item_id" = String, Path, example = "3-17")), responses(
    (status = 200, description = "It is cancelled", body = LineChanged),
    (status = 404, description = "`purchase_not_found`", body = ProblemBody),
    (status = 409, description = "`status_conflict`: it is shipped, cancelled or refunded", body = ProblemBody),
))]
pub async fn cancel(
    context: Context,
    token: Token,
    path: LinePath,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<OptionalFields, Problem>,
) -> Result<Json<LineChanged>, Problem> {
    let read: Read = |fields| fields.parse().map(|Cancellation {}| ChangeLine::default());
    change(context, token, Request { path, key, fields, to: LineStatus::Cancelled, read }).boxed().await
}

/// Mark a paid line as shipped.
#[utoipa::path(post, path = "/v1/sales/{purchase_id}/{item_id}/ship", operation_id = "ship_line",
    tag = "sales", security(("session" = [])), request_body = Option<Shipment>,
    params(("purchase_id" = String, Path, format = "uuid"), ("item_id" = String, Path, example = "3-17")), responses(
    (status = 200, description = "It is shipped", body = LineChanged),
    (status = 404, description = "`purchase_not_found`", body = ProblemBody),
    (status = 409, description = "`status_conflict`: it is shipped, cancelled or refunded", body = ProblemBody),
))]
pub async fn ship(
    context: Context,
    token: Token,
    path: LinePath,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<OptionalFields, Problem>,
) -> Result<Json<LineChanged>, Problem> {
    let read: Read =
        |fields| fields.parse().map(|Shipment { tracking }| ChangeLine { tracking, ..Default::default() });
    change(context, token, Request { path, key, fields, to: LineStatus::Shipped, read }).boxed().await
}

/// Refund a paid or shipped line.
#[utoipa::path(post, path = "/v1/sales/{purchase_id}/{item_id}/refund", operation_id = "refund_line",
    tag = "sales", security(("session" = [])), request_body = Option<NewRefund>,
    params(("purchase_id" = String, Path, format = "uuid"), ("item_id" = String, Path, example = "3-17")), responses(
    (status = 200, description = "It is refunded", body = LineChanged),
    (status = 404, description = "`purchase_not_found`", body = ProblemBody),
    (status = 409, description = "`status_conflict`: it is cancelled or refunded", body = ProblemBody),
))]
pub async fn refund(
    context: Context,
    token: Token,
    path: LinePath,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<OptionalFields, Problem>,
) -> Result<Json<LineChanged>, Problem> {
    let read: Read = |fields| {
        fields.parse().map(|NewRefund { restock }| ChangeLine {
            restock: restock.unwrap_or(false),
            ..Default::default()
        })
    };
    change(context, token, Request { path, key, fields, to: LineStatus::Refunded, read }).boxed().await
}

/// Reads the part of the command that comes from the body.
type Read = fn(&Fields) -> Result<ChangeLine, Problem>;

/// A request that is not validated yet.
struct Request {
    path: LinePath,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<OptionalFields, Problem>,
    to: LineStatus,
    read: Read,
}

async fn change(context: Context, token: Token, request: Request) -> Result<Json<LineChanged>, Problem> {
    let Request { path, key, fields, to, read } = request;
    let (fields, token_hash) = (arrived(fields)?, token.hash());
    let request = async {
        let (key, (purchase_id, item), mut command) = (key?, path.parse()?, read(&fields?.0)?);
        (command.purchase_id, command.item, command.to) = (purchase_id, Some(item), to.to_wire());
        Ok((key, command))
    };
    let (caller, (key, mut command)) = context.renew_deadline().caller(token, request).await?;
    if !matches!(to, LineStatus::Shipped) {
        context.databases.require_product()?;
    }
    // Before the token is added, since a retry may come from another session.
    let keyed =
        key.idempotency(&caller.user.scope, &[b"change line", &prost::Message::encode_to_vec(&command)]);
    command.token_hash = token_hash;
    if context.role == Role::Seller {
        context.renew_deadline().claim_if_possible(&key, caller.user.id, &keyed).await?;
    }
    let Some(permit) = context.purchase_limit.try_acquire(context.address) else {
        return Err(Problem::unavailable("too many orders in flight; nothing happened"));
    };
    // Spawned, so that a disconnect neither cancels the saga nor releases its permit early.
    let saga = context.purchases.clone().spawn(agora_runtime::telemetry::in_current_trace(async move {
        let done = run(context.renew_deadline(), caller, keyed, command).await;
        drop(permit);
        done
    }));
    saga.await.map_err(|_| Problem::outcome_unknown())??;
    Ok(Json(LineChanged { status: to }))
}

/// The response to a failed change of a line.
pub fn problem(failure: Failure) -> Problem {
    match failure {
        Failure::Refused(refusal) if refusal.code() == Code::PurchaseConflict => {
            Problem::status_conflict(refusal.detail)
        }
        failure => failure.into(),
    }
}

/// Succeeds once the units are back, whether or not the financial service is up.
async fn run(context: Context, caller: Caller, keyed: Keyed, command: ChangeLine) -> Result<(), Problem> {
    let changed =
        context.execute_as(&caller, keyed, command::Body::ChangeLine(command)).await.map_err(problem)?;
    let Some(refund) = expected!(customer::LineChanged, changed)?.refund else { return Ok(()) };
    let steps = RefundSteps::new(context.app(), refund);
    steps.crash_point("status-changed").await;
    steps.return_line(Instant::now() + RETURN_TIMEOUT).await.map_err(|failure| {
        tracing::warn!(refund = steps.id_text(), %failure, "a refund was left unfinished");
        Problem::outcome_unknown()
    })?;
    steps.repay(Instant::now() + REPAY_TIMEOUT).await;
    Ok(())
}
