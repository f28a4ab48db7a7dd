//! Calls and their responses: REST, SOAP, and a frontend's calls to a database.
//!
//! A call's key is a random number that travels with it. Its response has the complement.

use std::fmt::Display;

use agora_proto::database::call;
use agora_proto::trace::{Event, Record};
use agora_proto::v1::{customer, product};
use agora_proto::{CallMessage, call_name};

use crate::recorder::{Class, Label, To, is_on, label, publish, received, sent};

/// The HTTP header that carries a SOAP call's key, while its sender is traced.
pub const KEY_HEADER: &str = "agora-call";

/// What the frontends ask on a timer, to find abandoned work and to keep their caches fresh.
const POLLS: [&str; 8] = [
    "GetUnfinished",
    "GetUnfinishedRefunds",
    "GetLastBackup",
    "GetAnyPurchase",
    "GetCurrency",
    "GetOver",
    "ListSold",
    "ListWithdrawals",
];

/// Names a call to a database, and says nothing of its arguments.
pub fn database_label(database: &str, call: &call::Body) -> Label {
    let name = call_name(database, call).unwrap_or("Call");
    let class = match call {
        call::Body::Query(query) if POLLS.contains(&name) || is_probe(name, query) => Class::Routine,
        call::Body::Query(_) => Class::Query,
        call::Body::Command(_) => Class::Call,
    };
    label(class, name, "")
}

/// A frontend's `/readyz` asks each database about a user who can't exist.
fn is_probe(name: &str, query: &[u8]) -> bool {
    match name {
        "GetAccount" => customer::Query::decode_call(query).is_ok_and(
            |it| matches!(it.body, Some(customer::query::Body::GetAccount(it)) if it.user_id == 0),
        ),
        "GetSellerRating" => product::Query::decode_call(query).is_ok_and(
            |it| matches!(it.body, Some(product::query::Body::GetSellerRating(it)) if it.seller_id == 0),
        ),
        _ => false,
    }
}

/// Records a call that has no id of its own. Returns its key, if anybody follows.
#[inline]
pub fn calling(name: &str, to: impl FnOnce() -> Option<To>) -> Option<u64> {
    is_on().then(rand::random).inspect(|key| sent(*key, to(), label(Class::Call, name, "")))
}

/// Records the receipt of a call's response.
#[inline]
pub fn answered(key: u64) {
    received(|| !key);
}

/// A call that this process has received. Small, because each call in flight holds one.
#[derive(Default)]
pub struct Serving(Option<Box<(u64, Label)>>);

impl Serving {
    /// The caller may be outside the cluster, so this receipt has a label, and perhaps no key.
    #[inline]
    pub fn begin(describe: impl FnOnce() -> Option<(Option<u64>, Label)>) -> Serving {
        Serving(is_on().then(describe).flatten().map(|(key, label)| {
            let key = key.unwrap_or_else(rand::random);
            publish(Record {
                event: Event::Received.into(),
                key,
                label: Some(label.clone()),
                ..Default::default()
            });
            Box::new((key, label))
        }))
    }

    /// Records the response.
    #[inline]
    pub fn respond(self, outcome: impl Display) {
        if let Some((key, call)) = self.0.as_deref() {
            let class = if call.class() == Class::Routine { Class::Routine } else { Class::Response };
            sent(!key, None, label(class, "Response", format_args!(" to {}: {outcome}", call.summary)));
        }
    }
}
