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
    /// A write.
    type Command: Message;
    /// A read.
    type Query: Message;
    /// The response to either.
    type Response: Message + Default;
    /// The refusal in a response, if it is one.
    fn refusal(response: &Self::Response) -> Option<&Refusal>;

    /// Whether the node did not know the call.
    fn is_unknown_call(response: &Self::Response) -> bool;
}

/// Whether the deduplication table keeps this response, so that all attempts get it. Transient refusals are
/// not kept: a limit may clear or a session may end between two attempts. A call that one node does not know may
/// have reached another that does.
pub(crate) fn is_deduplicated<S: Schema>(response: &Bytes) -> bool {
    let Ok(response) = S::Response::decode(response.clone()) else { return false };
    !S::is_unknown_call(&response)
        && S::refusal(&response).is_none_or(|refusal| {
            !matches!(refusal.code(), Code::RateLimited | Code::InvalidSession | Code::IdempotencyKeyExpired)
        })
}

/// Defines a schema over a module's messages.
macro_rules! schema {
    ($(#[$doc:meta])+ $name:ident: $database:literal, $commands:ident, $messages:ident) => {
        $(#[$doc])+
        #[derive(Clone, Copy, Debug)]
        pub enum $name {}

        impl Schema for $name {
            const DATABASE: &'static str = $database;
            const COMMANDS: Commands = Commands::$commands;
            type Command = $messages::Command;
            type Query = $messages::Query;
            type Response = $messages::Response;

            fn refusal(response: &Self::Response) -> Option<&Refusal> {
                use $messages::response::Body;
                match &response.body {
                    Some(Body::Refusal(refusal) | Body::UnknownCall(refusal)) => Some(refusal),
                    _ => None,
                }
            }

            fn is_unknown_call(response: &Self::Response) -> bool {
                matches!(response.body, Some($messages::response::Body::UnknownCall(_)))
            }
        }
    };
}

schema! {
    /// The customer database: accounts, sessions, carts, purchases, orders.
    Customer: "customer", ToAnyNode, customer
}
schema! {
    /// The product database: items, search, stock, reservations, feedback.
    Product: "product", ToTheLeader, product
}
schema! {
    /// The financial service's ledger. With TLS, it takes the admin certificate.
    Ledger: "financial", ToTheLeader, ledger
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_call_says_nothing_about_other_attempts() {
        let refused = customer::response::Body::Refusal(Refusal::field("name", "is too long"));
        for is_final in [is_deduplicated::<Customer>, is_deduplicated::<Product>, is_deduplicated::<Ledger>] {
            assert!(is_final(&customer::Response::from(refused.clone()).encode_to_vec().into()));
            assert!(!is_final(&agora_proto::unknown_call_response()));
        }
    }
}
