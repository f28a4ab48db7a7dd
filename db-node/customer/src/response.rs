//! Encodes responses.

use agora_proto::common::Refusal;
use agora_proto::customer::{PurchaseState, Response, response::Body};
use agora_proto::{message, orders};
use bytes::Bytes;
use prost::Message;

pub(crate) fn respond(outcome: Result<Body, Refusal>) -> Bytes {
    let body = outcome.unwrap_or_else(Body::Refusal);
    Response { body: Some(body) }.encode_to_vec().into()
}

/// A result from `customer.proto` or from `orders.proto`. Bodies that both have encode alike.
pub(crate) enum Reply {
    Customer(Body),
    Orders(orders::response::Body),
}

impl Reply {
    /// Whether it is a purchase that a retry must read again.
    pub(crate) fn may_change(&self) -> bool {
        matches!(self, Reply::Customer(Body::Purchase(it)) if it.state() != PurchaseState::Aborted)
    }

    pub(crate) fn encode(outcome: Result<Reply, Refusal>) -> Bytes {
        match outcome {
            Ok(Reply::Customer(body)) => respond(Ok(body)),
            Ok(Reply::Orders(body)) => message!(orders::Response { body: Some(body) }).encode_to_vec().into(),
            Err(refusal) => respond(Err(refusal)),
        }
    }
}
