//! `GET /ledger/snapshot`: streams a snapshot with backpressure, off the thread that commits payments.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use tokio::sync::Semaphore;

use super::ledger::dump;
use super::writer::Writer;
use crate::handler::erase;

/// Snapshots in flight; further requests get 503.
const STREAMS_MAX: usize = 4;

pub(super) fn route() -> MethodRouter<Writer> {
    let streams = Arc::new(Semaphore::new(STREAMS_MAX));
    get(erase(move |State(writer)| std::future::ready(respond(writer, streams))))
}

fn respond(writer: Writer, streams: Arc<Semaphore>) -> Response {
    let Ok(permit) = streams.try_acquire_owned() else {
        let message = "too many snapshots are in flight: try again in a moment\n";
        return (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], message).into_response();
    };
    let chunks = dump::chunks(writer.snapshot());
    let body =
        futures::stream::try_unfold((chunks, writer, permit), |(mut chunks, writer, permit)| async move {
            let (chunk, chunks) = tokio::task::spawn_blocking(move || (chunks.next(), chunks)).await?;
            match chunk.transpose() {
                Ok(chunk) => Ok(chunk.map(|chunk| (chunk, (chunks, writer, permit)))),
                Err(error) => {
                    writer.fail(error.clone()).await;
                    Err(io::Error::other(error))
                }
            }
        });
    ([(header::CONTENT_TYPE, "application/octet-stream")], Body::from_stream(body)).into_response()
}

#[cfg(test)]
mod tests {
    use super::super::Decisions;
    use super::*;

    #[tokio::test]
    async fn unread_snapshots_are_pinned_and_bounded_and_block_no_write() {
        let directory = tempfile::tempdir().unwrap();
        let (writer, thread) =
            Writer::start(directory.path(), Decisions { approval_rate: 1.0, seed: 1 }).unwrap();
        let streams = Arc::new(Semaphore::new(1));
        let request = || respond(writer.clone(), Arc::clone(&streams));
        writer.void("before".into()).await.unwrap();
        let unread = request();
        assert_eq!(request().status(), StatusCode::SERVICE_UNAVAILABLE);
        writer.void("after".into()).await.unwrap();
        let body = axum::body::to_bytes(unread.into_body(), usize::MAX).await.unwrap();
        let ids: Vec<_> = dump::read(&body[..]).map(|entry| entry.unwrap().transaction_id).collect();
        assert_eq!(ids, ["before"]);
        for _abandoned in 0..2 {
            assert_eq!(request().status(), StatusCode::OK);
        }
        writer.stop().await;
        thread.join().unwrap().unwrap();
    }
}
