//! The one log line for each change that an operator makes. It names the fields that it shows, so it holds no secret.

use agora_group::Failure;
use agora_net::Caller;
use agora_proto::v1::{customer, product};
use agora_proto::{CallMessage, common, ledger};
use bytes::Bytes;
use prost::Message;

/// Enough for a refund of a few dozen lines. The command has not been validated.
const WHOM_CHARS_MAX: usize = 512;

/// A command in flight. It is logged when dropped, so also if its caller hangs up.
pub(crate) struct Logged {
    who: Caller,
    what: &'static str,
    whom: String,
    outcome: &'static str,
}

impl Logged {
    pub(crate) fn new(who: Caller, what: &'static str, whom: String) -> Self {
        Logged { who, what, whom, outcome: "unknown" }
    }

    /// A command that only an operator may send to this database.
    pub(crate) fn command(who: Caller, database: &str, command: &[u8]) -> Self {
        let described = match database {
            "customer" => customer::Command::decode_call(command).ok().and_then(|it| of_customer(it.body?)),
            "product" => product::Command::decode_call(command).ok().and_then(|it| of_product(&it.body?)),
            _ => ledger::Command::decode_call(command).ok().and_then(|it| it.body).map(of_ledger),
        };
        let (what, whom) = described.unwrap_or_else(|| ("another command", database.into()));
        Logged::new(who, what, whom)
    }

    pub(crate) fn done(mut self) {
        self.outcome = "done";
    }

    pub(crate) fn refused(mut self) {
        self.outcome = "refused";
    }

    pub(crate) fn answered(self, answer: &Result<Bytes, Failure>) {
        // A refusal is the same field in every database's response.
        match answer.as_ref().map(|bytes| ledger::Response::decode(bytes.clone()).ok()?.body) {
            Err(Failure::OutcomeUnknown(_)) => {}
            Err(_) | Ok(Some(ledger::response::Body::Refusal(_))) => self.refused(),
            Ok(_) => self.done(),
        }
    }
}

impl Drop for Logged {
    fn drop(&mut self) {
        let Logged { who, what, whom, outcome } = self;
        let whom = String::from_iter(whom.chars().take(WHOM_CHARS_MAX));
        tracing::info!(who = who.to_string(), what, whom, outcome, "operator command");
    }
}

fn of_customer(command: customer::command::Body) -> Option<(&'static str, String)> {
    use customer::command::Body::{RecordBackup, RefundLines, ResetPassword, RotateSigningKey, SetDisabled};
    let user =
        |role, name: &str| format!("{} {name}", if role == common::Role::Buyer { "buyer" } else { "seller" });
    Some(match command {
        SetDisabled(it) if it.disabled => ("disable-account", user(it.role(), &it.username)),
        SetDisabled(it) => ("enable-account", user(it.role(), &it.username)),
        ResetPassword(it) => ("reset-password", user(it.role(), &it.username)),
        RotateSigningKey(_) => ("rotate-jwt-key", "the shop".into()),
        RecordBackup(_) => ("backup", "the shop".into()),
        RefundLines(it) => {
            let order = format!("order {}", uuid::Uuid::from_slice(&it.purchase_id).ok()?);
            let whom = it.items.iter().fold(order, |whom, item| format!("{whom} {item}"));
            (if it.restock { "refund --restock" } else { "refund" }, whom)
        }
        _ => return None,
    })
}

fn of_product(command: &product::command::Body) -> Option<(&'static str, String)> {
    let product::command::Body::SuspendSeller(it) = command else { return None };
    let what = if it.suspended { "take items off sale" } else { "put items on sale" };
    Some((what, format!("seller {}", it.seller_id)))
}

fn of_ledger(command: ledger::command::Body) -> (&'static str, String) {
    use ledger::command::Body::{Authorize, Import, Refund, Void};
    match command {
        Authorize(it) => ("record a charge", it.charge.unwrap_or_default().transaction_id),
        Void(transaction_id) => ("void a charge", transaction_id),
        Import(it) => ("record charges", format!("{} transactions", it.charges.len())),
        Refund(it) => ("record a refund", it.refund_id),
    }
}
