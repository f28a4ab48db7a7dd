//! Runs the saga for a waiting client, whose request supplies the card.

use std::time::{Duration, Instant};

use agora_db_client::Store;
use agora_proto::Cents;
use agora_proto::common::{Code, Refusal};
use agora_proto::quote::Quote;
use agora_proto::v1::customer::{self, Address, CartLines};
use agora_proto::v1::product::ReservationState;
use futures::FutureExt;

use crate::app::{Caller, Context};
use crate::databases::Failure;
use crate::idempotency::IdempotencyKey;
use crate::payment::Card;
use crate::problem::Problem;
use crate::purchase::steps::{Authorized, Charge, Ended, Reserved, Steps, is_settled};

/// Time before the request's deadline that is kept free for compensation.
const COMPENSATION_MARGIN: Duration = Duration::from_secs(4);
/// Bounds completion or compensation, even if the client has left. Together with the request timeout, it must
/// stay below the purchase's lease.
const FINISH_TIMEOUT: Duration = Duration::from_secs(8);

/// A request to buy the session's cart.
pub struct Order {
    pub caller: Caller,
    /// Determines the purchase id.
    pub key: IdempotencyKey,
    pub card: Card,
    /// Why a purchase can only be resumed and not begun, such as an expired card.
    pub obstacle: Option<Problem>,
    /// What the buyer saw. It is no part of the fingerprint: a retry resumes a purchase that was agreed to already, and
    /// its sender may have seen the cart since.
    pub quote: Option<Quote>,
    /// If set, the total must match exactly.
    pub expected_total: Option<Cents>,
    /// If set, the cart must have exactly these. They are sorted, so that their order is no part of the fingerprint.
    pub expected_lines: Option<CartLines>,
    pub expected_saved_version: Option<u64>,
    pub ship_to: Option<Address>,
}

/// The result of the forward steps.
enum Decision {
    /// The reservation is committed.
    Complete(Reserved),
    Compensate(Refusal, Charge),
    /// The financial service did not answer, so the card may be charged.
    PaymentsDown,
}

/// Drives a started purchase until it is completed or aborted.
///
/// # Errors
/// `outcome_unknown`: a retry or a finisher must take over. `unavailable`: it was lost, or payments are down.
pub async fn run(context: &Context, order: &Order, purchase: customer::Purchase) -> Result<Ended, Problem> {
    let steps = Steps::new(context.app(), &purchase.purchase_id);
    let decision = forward(context, order, &steps, &purchase).await;
    let deadline = Instant::now() + FINISH_TIMEOUT;
    let are_payments_down = matches!(decision, Decision::PaymentsDown);
    let ended = match decision {
        Decision::Complete(sold) => steps.complete(sold, deadline).await,
        Decision::Compensate(reason, charge) => steps.compensate(reason, charge, deadline).await,
        Decision::PaymentsDown => {
            let detail =
                "the financial service is unavailable; nothing was bought, and nothing stays charged";
            steps.compensate(Refusal::new(Code::Unavailable, detail), Charge::Possible, deadline).await
        }
    };
    super::counters::count(ended.as_ref().ok().map(|ended| &ended.purchase));
    // The customer database was recovered without this purchase, so no finisher will ever void it.
    if matches!(&ended, Err(Failure::Refused(refusal)) if refusal.code() == Code::PurchaseNotFound)
        && steps.void(deadline).boxed().await.is_ok()
    {
        return Err(Problem::unavailable(
            "the purchase was lost; nothing was bought, and nothing stays charged",
        ));
    }
    let ended = ended.map_err(|failure| {
        tracing::error!(purchase = steps.id_text(), %failure, "a purchase was left unfinished");
        Problem::outcome_unknown()
    })?;
    if !is_settled(&ended.purchase) {
        // Void in the background. If that fails, a finisher retries it.
        let settle = agora_runtime::telemetry::in_current_trace(async move { steps.settle(deadline).await });
        context.purchases.spawn(settle.boxed());
    }
    // The stored reason has no field for the service. It may also be that of a concurrent attempt.
    match ended.purchase.reason {
        Some(reason) if are_payments_down && reason.code() == Code::Unavailable => {
            Err(Problem::payments_down(reason.detail))
        }
        _ => Ok(ended),
    }
}

async fn forward(context: &Context, order: &Order, steps: &Steps, purchase: &customer::Purchase) -> Decision {
    let cutoff = context.deadline.checked_sub(COMPENSATION_MARGIN).unwrap_or(context.deadline);
    // A recovered product database may have lost a reservation for which an earlier run paid.
    let unless_lost = |charge| {
        if context.view.at_least(Store::Product).generation == 0 { charge } else { Charge::Possible }
    };
    let mut reserved = steps.reserve(purchase, order.quote, cutoff).await;
    // In a rolling upgrade, the product database may not know quotes yet. A page names the lines and the total too.
    if matches!(&reserved, Err(Failure::Refused(refusal)) if refusal.code() == Code::Unavailable)
        && order.expected_lines.is_some()
        && order.expected_total.is_some()
    {
        reserved = steps.reserve(purchase, None, cutoff).await;
    }
    let (reservation, details) = match reserved {
        Ok(reserved) => reserved,
        // An earlier run or a finisher released the reservation, but did not record the abort.
        Err(Failure::Refused(refusal)) if refusal.code() == Code::PurchaseConflict => {
            return Decision::Compensate(reservation_expired(), Charge::Possible);
        }
        // A retry uses a new id, so this one must be voided in case a delayed run resumes it.
        Err(Failure::Refused(refusal)) if refusal.code() == Code::RateLimited => {
            return Decision::Compensate(without_field(refusal), Charge::Possible);
        }
        // No reservation exists, so no payment was requested. A concurrent run may still reserve, though.
        Err(Failure::Refused(refusal)) => {
            return Decision::Compensate(without_field(refusal), unless_lost(Charge::IfReserved));
        }
        Err(failure) => return Decision::Compensate(database_unavailable(&failure), Charge::Possible),
    };
    match reservation.state() {
        ReservationState::Committed => return Decision::Complete((reservation, details)),
        ReservationState::Released => return Decision::Compensate(reservation_expired(), Charge::Possible),
        ReservationState::Held | ReservationState::Unspecified => {}
    }
    let total = Cents(reservation.total_cents);
    if let Some(expected) = order.expected_total.filter(|expected| *expected != total) {
        // Every run of this purchase sees the same mismatch, so none requests the payment.
        return Decision::Compensate(price_changed(expected, total), unless_lost(Charge::Impossible));
    }
    let authorized = steps.authorize(&order.card, total, cutoff).await;
    let authorization_id = match authorized {
        Authorized::Approved(id) => id,
        Authorized::Declined => {
            let reason = Refusal::new(Code::PaymentDeclined, "the card was declined; nothing was bought");
            return Decision::Compensate(reason, Charge::Impossible);
        }
        Authorized::Unknown => return Decision::PaymentsDown,
    };
    match steps.commit(authorization_id, context.deadline).await {
        Ok(sold) => Decision::Complete(sold),
        Err(Failure::Refused(refusal)) if refusal.code() == Code::ReservationNotFound => {
            Decision::Compensate(reservation_expired(), Charge::Possible)
        }
        Err(failure) => Decision::Compensate(database_unavailable(&failure), Charge::Possible),
    }
}

fn price_changed(expected: Cents, total: Cents) -> Refusal {
    let detail = format!(
        "it costs {total} now, not {expected}; nothing was bought: to pay that, use a new Idempotency-Key"
    );
    Refusal::new(Code::PriceChanged, detail)
}

fn reservation_expired() -> Refusal {
    let detail = "the purchase took too long, and its stock reservation expired; nothing was bought";
    Refusal::new(Code::Unavailable, detail)
}

fn database_unavailable(failure: &Failure) -> Refusal {
    tracing::warn!(%failure, "rolling back a purchase");
    let detail = "the product database can't be reached now; nothing was bought, and nothing stays charged";
    Refusal::new(Code::Unavailable, detail)
}

/// The fault is in the cart, not in a field of the request.
fn without_field(refusal: Refusal) -> Refusal {
    Refusal { field: String::new(), ..refusal }
}
