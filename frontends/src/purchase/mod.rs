//! A purchase: a saga over both databases and the financial service.
//!
//! ```text
//! begin ── reserve ── authorize ── commit ── complete
//!             │           │          │
//!             └───────────┴──────────┴──── release ── abort ── void ── settle
//! ```
//!
//! The purchase's id comes from the buyer's idempotency key, and each step is idempotent by that id. So whoever repeats the
//! request, through whatever frontend, goes on from where it stands, and any number who do so at the same time do no harm.
//! What nobody goes on with, a [finisher](finish) in any frontend finds and ends; and what is sold and over, it has forgotten.
//!
//! What decides is the reservation: it is committed or released, once, and never both. It is committed only when the payment
//! was approved, and with the approval's id in it, so that from then on anybody can complete the purchase, without a card. It
//! is released for good: a purchase is aborted only after that, and what may have been charged for it is owed a void, on
//! record, until the financial service has confirmed it. So an approved payment ends with its stock taken and its purchase
//! in the history, or void.
//!
//! A purchase that came to nothing because something was out of order ends as aborted, with `unavailable` for its reason. That
//! is no answer to keep: a repeat with the same key tries again, as a purchase with an id of its own.
//!
//! What it costs is certain once the stock is reserved. If that is not what the buyer expects, no payment is asked for.
//!
//! An id that has bought something has done so for good, however old the key is by now: see `docs/guarantees.md`.

pub mod finish;
mod run;
mod sold;
mod steps;
pub mod tally;

use agora_proto::Cents;
use agora_proto::common::Code;
use agora_proto::customer::{self, BeginPurchase, PurchaseState};
use bytes::Bytes;
use uuid::{Builder, Uuid};

use crate::app::{Caller, Context};
use crate::crash;
use crate::databases::{Failure, Keyed, expected};
use crate::payment::Card;
use crate::problem::Problem;
use crate::rest::key::IdempotencyKey;

/// How often one idempotency key is tried, counting only tries that came to nothing because something was out of order.
const TRIES: u8 = 16;

/// What a buyer wants: the session's cart, paid with this card.
pub struct Order {
    /// Who buys, and by which session, whose cart it is.
    pub caller: Caller,
    /// What the purchase's id comes from.
    pub key: IdempotencyKey,
    /// How it is paid.
    pub card: Card,
    /// What is said of a card that has expired, unless the purchase was begun before.
    pub expired: Option<Problem>,
    /// What all of it may cost, neither more nor less; none: whatever it costs.
    pub expected_total: Option<Cents>,
}

/// A purchase's id as clients and the financial service see it.
pub fn id_text(id: &[u8]) -> String {
    uuid(id).to_string()
}

fn uuid(id: &[u8]) -> Uuid {
    Uuid::from_slice(id).unwrap_or_default()
}

/// Buys the cart, or goes on with buying it, or tells how it ended.
///
/// # Errors
/// The reason why it came to nothing; or `outcome_unknown`, and a repeat with the same key finds out.
pub async fn make(context: Context, order: Order) -> Result<customer::Purchase, Problem> {
    for number in 0..TRIES {
        let purchase = begin(&context, &order, number).await?;
        crash::point("begun", uuid(&purchase.purchase_id)).await;
        match purchase.state() {
            PurchaseState::Completed => return Ok(purchase),
            PurchaseState::Aborted if may_be_tried_again(&purchase) => {}
            PurchaseState::Aborted => return outcome(purchase),
            PurchaseState::Started | PurchaseState::Unspecified => {
                return outcome(run::run(&context, &order, purchase).await?);
            }
        }
    }
    Err(Problem::purchase_failed())
}

async fn begin(context: &Context, order: &Order, number: u8) -> Result<customer::Purchase, Problem> {
    let id = order.key.derive(&order.caller.user.scope, &[b"purchase", &[number][..]].concat());
    let id = Builder::from_custom_bytes(id).into_uuid();
    let command = customer::command::Body::BeginPurchase(BeginPurchase {
        token_hash: order.caller.token.hash(),
        purchase_id: Bytes::copy_from_slice(id.as_bytes()),
        only_go_on: order.expired.is_some(),
    });
    let key = order.key.bytes();
    let mut begun =
        context.act(&order.caller, keyed(order, number, order.card.mark(key)), command.clone()).await;
    // A retry across the upgrade from 70edfea must get its first answer, or the buyer would pay again with a new key.
    if matches!(&begun, Err(Failure::Refused(refusal)) if refusal.code() == Code::IdempotencyKeyReused) {
        // Asked as a query first, so that no new legacy mark reaches the WAL.
        let legacy = keyed(order, number, order.card.legacy_mark(key));
        let question = customer::query::Body::MatchKey(legacy.hashes.clone());
        match context.databases.ask_customer(context.deadline, question).await {
            Ok(_) => begun = context.act(&order.caller, legacy, command).await,
            Err(Failure::Refused(_)) => {}
            Err(failure) => return Err(failure.into()),
        }
    }
    match (begun, &order.expired) {
        (Err(Failure::Refused(refusal)), Some(expired)) if refusal.code() == Code::InvalidField => {
            Err(expired.clone())
        }
        (begun, _) => Ok(expected!(customer::Purchase, begun?)?),
    }
}

fn keyed(order: &Order, number: u8, card_mark: [u8; 2]) -> Keyed {
    let scope = &order.caller.user.scope;
    let expected_total = order.expected_total.map(|total| total.0.to_be_bytes());
    let mut request = vec![&b"make purchase"[..], &card_mark[..]];
    // Only where it is given: a request without it stays the same to those that remember it.
    request.extend(expected_total.iter().map(|total| &total[..]));
    match number {
        0 => order.key.idempotency(scope, &request),
        _ => order.key.idempotency(&scope.within("try", number.into()), &request),
    }
}

fn may_be_tried_again(aborted: &customer::Purchase) -> bool {
    let passing = |code| matches!(code, Code::Unavailable | Code::RateLimited);
    aborted.reason.as_ref().is_some_and(|reason| passing(reason.code()))
}

/// What the buyer is told of a purchase that has ended.
fn outcome(ended: customer::Purchase) -> Result<customer::Purchase, Problem> {
    match ended.reason {
        None if ended.state() == PurchaseState::Completed => Ok(ended),
        reason => Err(reason.map_or_else(Problem::internal, Problem::from)),
    }
}
