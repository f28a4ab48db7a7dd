//! The purchase saga, which spans both databases and the financial service.
//!
//! ```text
//! begin ── reserve ── authorize ── commit ── complete
//!             │           │          │
//!             └───────────┴──────────┴──── release ── abort ── void ── settle    (compensation)
//! ```
//!
//! The purchase id derives from the buyer's idempotency key, and every step is idempotent by that id. A retry
//! through any frontend therefore resumes the saga, and concurrent runs are safe. The [finisher] recovers
//! abandoned purchases.
//!
//! Invariants:
//! - The reservation is the commit point: it is either committed or released, exactly once.
//! - Commit requires an approved payment and stores its authorization id, so completing needs no card.
//! - Abort requires a release. If the card may have been charged, the purchase owes a void until the
//!   financial service confirms one. Every approved payment thus ends as a completed purchase or is voided.
//! - Begin fixes the lines. It checks the expected lines and the saved cart's version in the same command.
//! - The reservation checks the quote, and fixes the total. If either is not as expected, no payment is requested.
//! - A completed purchase id stays completed, even after its key expires: see `docs/guarantees.md`.
//!
//! A transient failure aborts the purchase with `unavailable`. That response is not final: a retry with the
//! same key starts a new attempt under a new purchase id.

mod completion;
pub mod counters;
pub mod finisher;
mod gc;
pub mod refund;
mod run;
mod steps;

use agora_proto::common::Code;
use agora_proto::v1::customer::{self, BeginOrder, BeginPurchase, Checkout, GetPurchase, PurchaseState};
use agora_runtime::crash;
use bytes::Bytes;
use prost::Message;
use uuid::Builder;

use crate::app::Context;
use crate::databases::{Failure, Keyed, expected};
use crate::problem::Problem;
pub use run::Order;
use steps::uuid;
pub use steps::{Ended, id_text};

/// Attempts per idempotency key. Only transient failures lead to another attempt.
const ATTEMPTS_MAX: u8 = 16;

/// Why no purchase can succeed, if a store that it needs is known not to be the shop's. Beginning one would only freeze
/// the cart, and use up the attempts of its key.
pub async fn foreign_store(context: &Context) -> Option<Problem> {
    if context.payments.is_foreign().await {
        return Some(Problem::payments_down("the financial service is unavailable; nothing happened"));
    }
    context.databases.require_product().err()
}

/// Starts or resumes the purchase, or replays its outcome.
///
/// # Errors
/// The reason for the abort, or `outcome_unknown`, which a retry with the same key resolves.
pub async fn make(context: Context, order: Order) -> Result<Ended, Problem> {
    for attempt in 0..ATTEMPTS_MAX {
        let purchase = begin(&context, &order, attempt).await?;
        crash::point("begun", uuid(&purchase.purchase_id)).await;
        match purchase.state() {
            PurchaseState::Completed => return replay(&context, purchase).await,
            PurchaseState::Aborted if is_retryable(&purchase) => {}
            PurchaseState::Aborted => return outcome(purchase.into()),
            PurchaseState::Started | PurchaseState::Unspecified => {
                return outcome(run::run(&context, &order, purchase).await?);
            }
        }
    }
    Err(Problem::purchase_failed())
}

/// The first response again, for a purchase that is already completed.
async fn replay(context: &Context, purchase: customer::Purchase) -> Result<Ended, Problem> {
    let query =
        customer::query::Body::GetPurchaseDetails(GetPurchase { purchase_id: purchase.purchase_id.clone() });
    match context.databases.patient().query_customer(context.deadline, query).await {
        Ok(found) => Ok(Ended { purchase, details: expected!(customer::PurchaseDetails, found)?.lines }),
        // Any other error would tell the buyer that nothing was bought.
        Err(_) => Err(Problem::outcome_unknown()),
    }
}

async fn begin(context: &Context, order: &Order, attempt: u8) -> Result<customer::Purchase, Problem> {
    let id = order.key.derive(&order.caller.user.scope, &[b"purchase", &[attempt][..]].concat());
    let id = Builder::from_custom_bytes(id).into_uuid();
    let command = BeginPurchase {
        token_hash: order.caller.token.hash(),
        purchase_id: Bytes::copy_from_slice(id.as_bytes()),
        resume_only: order.obstacle.is_some(),
    };
    let key = order.key.bytes();
    let mut begun = send(context, order, keyed(order, attempt, order.card.mark(key)), command.clone()).await;
    // The first release stored other fingerprints. A retry must get its first answer from those too,
    // or the buyer would pay again with a new key.
    if matches!(&begun, Err(Failure::Refused(refusal)) if refusal.code() == Code::IdempotencyKeyReused) {
        // Query first, so that no new legacy mark reaches the WAL.
        let legacy = keyed(order, attempt, order.card.legacy_mark(key));
        let query = customer::query::Body::MatchKey(legacy.hashes.clone());
        match context.databases.query_customer(context.deadline, query).await {
            Ok(_) => begun = send(context, order, legacy, command).await,
            Err(Failure::Refused(_)) => {}
            Err(failure) => return Err(failure.into()),
        }
    }
    match (begun, &order.obstacle) {
        (Err(Failure::Refused(refusal)), Some(obstacle)) if refusal.code() == Code::InvalidField => {
            Err(obstacle.clone())
        }
        (Ok(customer::response::Body::CartChanged(_)), _) => Err(Problem::cart_changed()),
        (begun, _) => Ok(expected!(customer::Purchase, begun?)?),
    }
}

async fn send(
    context: &Context,
    order: &Order,
    keyed: Keyed,
    begin: BeginPurchase,
) -> Result<customer::response::Body, Failure> {
    let begin = BeginOrder { purchase: Some(begin), ship_to: order.ship_to.clone() };
    let quoted = order.quote.map(|quote| quote.saved_version).filter(|version| *version > 0);
    let expected_saved_version = order.expected_saved_version.or(quoted);
    let checkout = Checkout { order: Some(begin), expected_saved_version, ..preconditions(order) };
    context.execute_as(&order.caller, keyed, customer::command::Body::Checkout(checkout)).await
}

/// What the customer database is to check before it begins the purchase.
fn preconditions(order: &Order) -> Checkout {
    let (expected_lines, expected_saved_version) =
        (order.expected_lines.clone(), order.expected_saved_version);
    Checkout { order: None, expected_lines, expected_saved_version }
}

fn keyed(order: &Order, attempt: u8, card_mark: [u8; 2]) -> Keyed {
    let scope = &order.caller.user.scope;
    let expected_total = order.expected_total.map(|total| total.0.to_be_bytes());
    let mut request = vec![&b"make purchase"[..], &card_mark[..]];
    // Appended only if present, so that stored fingerprints of requests without it still match.
    request.extend(expected_total.iter().map(|total| &total[..]));
    let ship_to = order.ship_to.as_ref().map(Message::encode_to_vec);
    request.extend(ship_to.as_deref());
    let preconditions = Some(preconditions(order).encode_to_vec()).filter(|encoded| !encoded.is_empty());
    request.extend(preconditions.iter().flat_map(|encoded| [&b"expecting"[..], encoded]));
    match attempt {
        0 => order.key.idempotency(scope, &request),
        _ => order.key.idempotency(&scope.within("try", attempt.into()), &request),
    }
}

fn is_retryable(aborted: &customer::Purchase) -> bool {
    let is_transient = |code| matches!(code, Code::Unavailable | Code::RateLimited);
    aborted.reason.as_ref().is_some_and(|reason| is_transient(reason.code()))
}

/// The response for a completed or aborted purchase.
fn outcome(ended: Ended) -> Result<Ended, Problem> {
    match ended.purchase.reason {
        None if ended.purchase.state() == PurchaseState::Completed => Ok(ended),
        reason => Err(reason.map_or_else(Problem::internal, Problem::from)),
    }
}
