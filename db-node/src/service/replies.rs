//! Converts a group's results to protobuf replies.

use std::time::Duration;

use agora_group::Failure;
use agora_proto::database::{self, Reply, failure};
use bytes::Bytes;

pub(super) fn reply(id: u64, outcome: Result<Bytes, Failure>) -> Reply {
    let body = match outcome {
        Ok(response) => database::reply::Body::Response(response),
        Err(failure) => database::reply::Body::Failure(to_proto(failure)),
    };
    Reply { id, body: Some(body) }
}

fn to_proto(failure: Failure) -> database::Failure {
    let (kind, detail, retry_after) = match failure {
        Failure::Malformed(why) => (failure::Kind::Malformed, why, Duration::ZERO),
        Failure::Overloaded { retry_after } => (failure::Kind::Overloaded, String::new(), retry_after),
        Failure::Unavailable(why) => (failure::Kind::Unavailable, why, Duration::ZERO),
        Failure::OutcomeUnknown(why) => (failure::Kind::OutcomeUnknown, why, Duration::ZERO),
    };
    let retry_after_ms = u32::try_from(retry_after.as_millis()).unwrap_or(u32::MAX);
    database::Failure { kind: kind.into(), detail, retry_after_ms }
}
