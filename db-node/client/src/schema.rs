//! The two databases, as types: a customer command can't be sent to a product node.

use agora_proto::common::{Code, Refusal};
use agora_proto::{customer, product};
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
}

/// Whether the deduplication table keeps this response, so that all attempts get it. Transient refusals are
/// not kept: a limit may clear or a session may end between two attempts.
pub(crate) fn is_deduplicated<S: Schema>(response: &Bytes) -> bool {
    let Ok(response) = S::Response::decode(response.clone()) else { return false };
    S::refusal(&response).is_none_or(|refusal| {
        !matches!(refusal.code(), Code::RateLimited | Code::InvalidSession | Code::IdempotencyKeyExpired)
    })
}

/// The customer database: accounts, sessions, carts, purchases.
#[derive(Clone, Copy, Debug)]
pub enum Customer {}

/// The product database: items, search, stock, reservations, feedback.
#[derive(Clone, Copy, Debug)]
pub enum Product {}

impl Schema for Customer {
    const DATABASE: &'static str = "customer";
    const COMMANDS: Commands = Commands::ToAnyNode;
    type Command = customer::Command;
    type Query = customer::Query;
    type Response = customer::Response;

    fn refusal(response: &customer::Response) -> Option<&Refusal> {
        match &response.body {
            Some(customer::response::Body::Refusal(refusal)) => Some(refusal),
            _ => None,
        }
    }
}

impl Schema for Product {
    const DATABASE: &'static str = "product";
    const COMMANDS: Commands = Commands::ToTheLeader;
    type Command = product::Command;
    type Query = product::Query;
    type Response = product::Response;

    fn refusal(response: &product::Response) -> Option<&Refusal> {
        match &response.body {
            Some(product::response::Body::Refusal(refusal)) => Some(refusal),
            _ => None,
        }
    }
}
