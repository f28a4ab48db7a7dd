//! The `tcp` fuzz target: a connection in memory, with a stub for the REST service.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;

use agora_proto::common::Role;
use agora_runtime::http::Peer;
use axum::extract::Request;
use axum::response::Response;
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use tower::service_fn;

use super::serve_connection;
use crate::rest::body::{BODY_BYTES, parse_object};

/// Returns the replies to a stream. Panics unless there is one for each frame, and one for a framing error.
pub fn fuzz_tcp(role: Role, input: &[u8]) -> io::Result<Vec<Value>> {
    let mut output = Vec::<u8>::new();
    let connection = tokio::io::join(input, &mut output);
    let peer = Peer(SocketAddr::from(([127, 0, 0, 1], 0)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    runtime.block_on(serve_connection(
        connection,
        peer,
        role,
        service_fn(check),
        CancellationToken::new(),
    ))?;

    let (requests, unframed) = split_frames(input, BODY_BYTES);
    let (replies, trailing) = split_frames(&output, usize::MAX);
    assert_eq!(replies.len(), requests.len() + usize::from(!unframed.is_empty()));
    assert!(trailing.is_empty());
    replies
        .into_iter()
        .map(|reply| serde_json::from_slice::<Value>(reply).map_err(io::Error::other))
        .collect()
}

async fn check(request: Request) -> Result<Response, Infallible> {
    let (head, body) = request.into_parts();
    // These would let a payload change the route.
    assert!(!head.uri.path().split('/').skip(1).any(|part| matches!(part, "" | "." | "..")), "{}", head.uri);
    let body = axum::body::to_bytes(body, usize::MAX).await;
    assert!(body.is_ok_and(|body| body.is_empty() || parse_object(&body).is_ok()));
    Ok(Response::default())
}

/// The leading whole frames, and the rest.
fn split_frames(mut stream: &[u8], bytes_max: usize) -> (Vec<&[u8]>, &[u8]) {
    let mut frames = Vec::new();
    while let Some((length, rest)) = stream.split_first_chunk::<4>()
        && let Some((frame, rest)) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)
        && frame.len() <= bytes_max
    {
        frames.push(frame);
        stream = rest;
    }
    (frames, stream)
}

#[test]
fn valid_empty_and_truncated_frames_each_get_a_reply() {
    let replies = fuzz_tcp(Role::Buyer, b"\0\0\0\x0f{\"api\":\"Login\"}\0\0\0\0\0\0\0\x02{").unwrap();
    let statuses = Vec::from_iter(replies.iter().filter_map(|reply| reply["status"].as_str()));
    assert_eq!(statuses, ["success", "error", "error"]);
}
