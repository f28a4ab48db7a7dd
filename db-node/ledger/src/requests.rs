//! Builds the ledger's commands and queries, and validates them.

use agora_machine::Malformed;
use agora_proto::CallMessage;
use agora_proto::common::ItemId;
use agora_proto::ledger::{Authorize, Charge, Command, Empty, Import, Query, Refund, command, query};

/// The most charges in one import.
pub const IMPORTED_MAX: usize = 256;
/// 128 characters, of a transaction id or an authorization id.
const ID_BYTES_MAX: usize = 512;

/// An approved payment, or a declined one if `authorization_id` is empty.
pub fn charge(transaction_id: String, amount_cents: u64, authorization_id: String) -> Charge {
    Charge { transaction_id, amount_cents, authorization_id }
}

/// Records a decision, unless the transaction has one.
pub fn authorize(charge: Charge, card_fingerprint: [u8; 4]) -> Command {
    let authorize =
        Authorize { charge: Some(charge), card_fingerprint: u32::from_be_bytes(card_fingerprint) };
    Command::from(command::Body::Authorize(authorize))
}

/// Ensures that nothing is charged for a transaction, now or later.
pub fn void(transaction_id: String) -> Command {
    Command::from(command::Body::Void(transaction_id))
}

/// The shop's refund id for a line of a purchase.
pub fn refund_id(transaction_id: &str, item: ItemId) -> String {
    format!("{transaction_id}/{item}")
}

/// Pays back part of a charge, unless this refund id has a decision.
pub fn refund(transaction_id: String, refund_id: String, amount_cents: u64) -> Command {
    Command::from(command::Body::Refund(Refund {
        transaction_id,
        refund_id,
        amount_cents,
        ..Default::default()
    }))
}

/// Like [`refund`], but decides again if it was declined, as it is while the ledger lacks the charge.
pub fn import_refund(transaction_id: String, refund_id: String, amount_cents: u64) -> Command {
    let refund = Refund { transaction_id, refund_id, amount_cents, retry_declined: true };
    Command::from(command::Body::Refund(refund))
}

/// Adds the charges whose transactions the ledger lacks.
pub fn import(charges: Vec<Charge>) -> Command {
    Command::from(command::Body::Import(Import { charges }))
}

/// Asks for the [`Totals`](crate::Totals).
pub fn get_totals() -> Query {
    Query::from(query::Body::GetTotals(Empty::default()))
}

/// Asks for the [`Total`](crate::Total) of the refunds.
pub fn get_refund_total() -> Query {
    Query::from(query::Body::GetRefundTotal(Empty::default()))
}

pub(crate) fn parse_command(bytes: &[u8]) -> Result<command::Body, Malformed> {
    let command = Command::decode_call(bytes).map_err(|error| Malformed(format!("no command: {error}")))?;
    let is_approved = |charge: &Charge| is_valid(charge) && !charge.authorization_id.is_empty();
    let is_within_bounds = match &command.body {
        Some(command::Body::Authorize(authorize)) => authorize.charge.as_ref().is_some_and(is_valid),
        Some(command::Body::Void(id)) => is_id(id),
        Some(command::Body::Refund(refund)) => is_id(&refund.transaction_id) && is_id(&refund.refund_id),
        Some(command::Body::Import(import)) => {
            import.charges.len() <= IMPORTED_MAX && import.charges.iter().all(is_approved)
        }
        None => return Err(Malformed("a command without a body, or of a later version".into())),
    };
    let invalid = || {
        Malformed(format!("ids have 1 to {ID_BYTES_MAX} bytes, and an import at most {IMPORTED_MAX} charges"))
    };
    command.body.filter(|_| is_within_bounds).ok_or_else(invalid)
}

fn is_valid(charge: &Charge) -> bool {
    is_id(&charge.transaction_id) && charge.authorization_id.len() <= ID_BYTES_MAX
}

fn is_id(text: &str) -> bool {
    (1..=ID_BYTES_MAX).contains(&text.len())
}
