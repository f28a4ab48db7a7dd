//! The databases, as types: a customer command can't be sent to a product node.

use agora_proto::common::{Code, Refusal};
use agora_proto::ledger;
use agora_proto::v1::{customer, product};
use bytes::Bytes;
use prost::Message;

/// Where a group's commands are best sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commands {
    /// To any member, since the sequencer role rotates.
    ToAnyNode,
    /// To the leader, since followers would forward them.
    ToTheLeader,
}

/// The message types of one database.
pub trait Schema: Send + Sync + 'static {
    /// The database's name in node status.
    const DATABASE: &'static str;
    /// Where its commands go.
    const COMMANDS: Commands;
    /// Whether `Response` has `unknown_call`. If not, a call that a node does not know fails as malformed.
    #[doc(hidden)]
    const HAS_UNKNOWN_CALL: bool = false;
    /// A write.
    type Command: Message;
    /// A read.
    type Query: Message;
    /// The response to either.
    type Response: Message + Default;
    /// The refusal in a response, if it is one.
    fn refusal(response: &Self::Response) -> Option<&Refusal>;
}

/// Whether the deduplication table keeps this response, so that all attempts get it. Transient refusals are
/// not kept: a limit may clear or a session may end between two attempts.
pub(crate) fn is_deduplicated<S: Schema>(response: &Bytes) -> bool {
    let Ok(response) = S::Response::decode(response.clone()) else { return false };
    S::refusal(&response).is_none_or(|refusal| {
        !matches!(refusal.code(), Code::RateLimited | Code::InvalidSession | Code::IdempotencyKeyExpired)
    })
}

/// Defines a schema over a module's messages. `$unknown` names the response to an unknown call, if it has one.
macro_rules! schema {
    ($(#[$doc:meta])+ $name:ident: $database:literal, $commands:ident, $messages:ident $(, $unknown:ident)?) => {
        $(#[$doc])+
        #[derive(Clone, Copy, Debug)]
        pub enum $name {}

        impl Schema for $name {
            const DATABASE: &'static str = $database;
            const COMMANDS: Commands = Commands::$commands;
            const HAS_UNKNOWN_CALL: bool = !stringify!($($unknown)?).is_empty();
            type Command = $messages::Command;
            type Query = $messages::Query;
            type Response = $messages::Response;

            fn refusal(response: &Self::Response) -> Option<&Refusal> {
                use $messages::response::Body;
                match &response.body {
                    Some(Body::Refusal(refusal) $(| Body::$unknown(refusal))?) => Some(refusal),
                    _ => None,
                }
            }
        }
    };
}
pub(crate) use schema;

schema! {
    /// The customer database: accounts, sessions, carts, purchases, orders.
    Customer: "customer", ToAnyNode, customer, UnknownCall
}
schema! {
    /// The product database: items, search, stock, reservations, feedback.
    Product: "product", ToTheLeader, product, UnknownCall
}
schema! {
    /// The financial service's ledger. With TLS, it takes the admin certificate.
    Ledger: "financial", ToTheLeader, ledger, UnknownCall
}
