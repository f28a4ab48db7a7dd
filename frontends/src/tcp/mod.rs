//! The TCP API: JSON frames behind a 4-byte big-endian length, answered in order.
//!
//! Each frame becomes a request to the REST service, so rules, limits and metrics are the same.

mod calls;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

use agora_net::Io;
use agora_proto::common::Role;
use agora_runtime::http::{Connections, Peer};
use axum::extract::Request;
use axum::http::header::RETRY_AFTER;
use axum::response::{IntoResponse, Response};
use bytes::BytesMut;
use futures::StreamExt;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};
use tokio_util::sync::CancellationToken;
use tower::{Service, ServiceExt};

use crate::problem::Problem;
use crate::rest::body::{BODY_BYTES, RECEIVE_TIMEOUT};

/// How long input is discarded after a framing error. Closing with unread input would reset the error away.
const LINGER: Duration = Duration::from_secs(2);

pub async fn serve<S>(connections: Connections, role: Role, service: S, stop: &CancellationToken)
where
    S: Service<Request, Response = Response, Error = Infallible, Future: Send> + Clone + Send + 'static,
{
    let stopping = stop.clone();
    let handle = move |connection, peer, _| async move {
        if let Err(error) = serve_connection(connection, peer, role, service, stopping).await {
            tracing::debug!(%error, "a TCP API connection failed");
        }
    };
    connections.for_each(handle, stop).await;
}

async fn serve_connection<S>(
    connection: impl Io,
    peer: Peer,
    role: Role,
    mut service: S,
    stop: CancellationToken,
) -> io::Result<()>
where
    S: Service<Request, Response = Response, Error = Infallible>,
{
    // The length stays in the buffer, so that a frame which ends right after it is seen to be incomplete.
    let mut frames = LengthDelimitedCodec::builder()
        .max_frame_length(BODY_BYTES)
        .num_skip(0)
        .length_adjustment(4)
        .new_read(connection);
    while let Some(Some(frame)) = stop.run_until_cancelled(next_frame(&mut frames)).await {
        let request = match frame {
            Ok(frame) => calls::request(role, &frame[4..]),
            Err(_) if frames.read_buffer().is_empty() => break,
            Err(error) => return refuse(frames.get_mut(), &error).await,
        };
        let Ok(response) = match request {
            Ok(mut request) => {
                request.extensions_mut().insert(peer);
                (&mut service).oneshot(request).await
            }
            Err(problem) => Ok(problem.into_response()),
        };
        send(frames.get_mut(), response).await?;
    }
    frames.get_mut().shutdown().await
}

/// A connection may idle between frames, but a frame that has begun gets as long as a REST body.
async fn next_frame(frames: &mut FramedRead<impl Io, LengthDelimitedCodec>) -> Option<io::Result<BytesMut>> {
    let mut deadline = None;
    poll_fn(|context| match frames.poll_next_unpin(context) {
        Poll::Pending if !frames.read_buffer().is_empty() => {
            let deadline = deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(RECEIVE_TIMEOUT)));
            deadline.as_mut().poll(context).map(|()| Some(Err(io::ErrorKind::TimedOut.into())))
        }
        other => other,
    })
    .await
}

/// The next frame's start is unknown, so the connection ends.
async fn refuse(connection: &mut impl Io, error: &io::Error) -> io::Result<()> {
    let problem = match error.kind() {
        io::ErrorKind::InvalidData => Problem::payload_too_large(BODY_BYTES),
        io::ErrorKind::TimedOut => Problem::request_timeout(),
        _ => Problem::malformed("the frame is shorter than its length says"),
    };
    send(connection, problem.into_response()).await?;
    connection.shutdown().await?;
    tokio::time::timeout(LINGER, tokio::io::copy(connection, &mut tokio::io::sink())).await?.map(drop)
}

async fn send(connection: &mut impl Io, response: Response) -> io::Result<()> {
    let (head, body) = response.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.map_err(io::Error::other)?;
    let mut data: Value = if body.is_empty() { json!({}) } else { serde_json::from_slice(&body)? };
    if let Some(token) = data.get("token").cloned() {
        data["session_id"] = token;
    }
    if let Some(seconds) = head.headers.get(RETRY_AFTER) {
        data["retry_after_s"] = serde_json::from_slice(seconds.as_bytes())?;
    }
    let reply = if head.status.is_success() {
        json!({"status": "success", "data": data, "message": head.status.canonical_reason()})
    } else {
        json!({"status": "error", "data": data, "message": data["detail"], "code": data["code"]})
    };
    let reply = serde_json::to_vec(&reply)?;
    let length = u32::try_from(reply.len()).map_err(io::Error::other)?;
    connection.write_all(&[&length.to_be_bytes(), &reply[..]].concat()).await?;
    connection.flush().await
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn half_a_frame_is_refused_as_soon_as_half_a_body_but_idling_is_not() {
        let (mut client, server) = tokio::io::duplex(4096);
        let service = tower::service_fn(async |_| Ok(().into_response()));
        let peer = Peer(([127, 0, 0, 1], 1).into());
        tokio::spawn(serve_connection(server, peer, Role::Buyer, service, CancellationToken::new()));
        sleep(10 * RECEIVE_TIMEOUT).await;
        let (began, mut reply) = (Instant::now(), Vec::new());
        for part in [&b"\0\0"[..], b"\0\x20{"] {
            client.write_all(part).await.unwrap();
            sleep(RECEIVE_TIMEOUT / 3).await;
        }
        tokio::time::timeout(10 * RECEIVE_TIMEOUT, client.read_to_end(&mut reply)).await.unwrap().unwrap();
        let reply: Value = serde_json::from_slice(&reply[4..]).unwrap();
        assert_eq!((began.elapsed(), &reply["code"]), (RECEIVE_TIMEOUT, &json!("request_timeout")));
    }
}
