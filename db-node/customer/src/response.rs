//! Encodes responses.

use agora_proto::common::Refusal;
use agora_proto::customer::{Response, response::Body};
use bytes::Bytes;
use prost::Message;

pub(crate) fn respond(outcome: Result<Body, Refusal>) -> Bytes {
    let body = outcome.unwrap_or_else(Body::Refusal);
    Response { body: Some(body) }.encode_to_vec().into()
}
