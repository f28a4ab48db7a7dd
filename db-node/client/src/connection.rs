//! The connection task of one node: opens its stream, dispatches replies, and reconnects when the stream
//! breaks or stalls.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use agora_identity::caller::Answer;
use agora_identity::wire::Wire;
use agora_net::{Channel, hedged};
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::{Call, Reply};
use agora_proto::shop::{self, Description};
use backon::{BackoffBuilder, ExponentialBuilder};
use prost::Message;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::connector::Connector;
use crate::detector;
use crate::node::Node;
use crate::pipeline::Pipeline;

/// Bounds of the reconnect backoff.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long a replaced stream is still read: as long as a frontend waits for any call.
const DRAIN: Duration = Duration::from_secs(10);

/// Runs until `stop` or the node's removal. Notifies `connected` whenever a stream opens.
pub(crate) async fn maintain(
    node: Arc<Node>,
    connector: Connector,
    attempt_timeout: Duration,
    connected: Arc<Notify>,
    stop: CancellationToken,
) {
    let backoff = ExponentialBuilder::default()
        .with_min_delay(BACKOFF_MIN)
        .with_max_delay(BACKOFF_MAX)
        .with_jitter()
        .without_max_times();
    let reconnect = async {
        loop {
            for pause in backoff.build() {
                if let Some(mut stream) = connect(&node, &connector).await {
                    while let Some(next) = serve(&node, &connector, stream, attempt_timeout, &connected).await
                    {
                        stream = next;
                    }
                    break;
                }
                tokio::time::sleep(pause).await;
            }
            // Avoids a busy loop if the node accepts streams and breaks them at once.
            tokio::time::sleep(BACKOFF_MIN).await;
        }
    };
    tokio::select! {
        () = reconnect => {}
        () = stop.cancelled() => {}
        () = node.until_removed() => {}
    }
    disconnect(&node, &connector);
}

fn disconnect(node: &Node, connector: &Connector) {
    node.disconnected();
    if let Some(view) = &connector.view {
        view.hear(node, Answer::Silent);
    }
}

struct Stream {
    pipeline: Arc<Pipeline>,
    replies: tonic::Streaming<Reply>,
    /// A first estimate, from the handshake.
    rtt: Duration,
    answer: Answer,
}

#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error(transparent)]
    Connect(#[from] tonic::transport::Error),
    #[error("{0}")]
    Refused(#[from] tonic::Status),
    #[error("the node's description can't be read")]
    Description,
}

async fn connect(node: &Node, connector: &Connector) -> Option<Stream> {
    let opened = hedged(connector.timeout, || open(node, connector)).await;
    opened.inspect_err(|error| tracing::debug!(node = node.name, ?error, "can't connect")).ok()
}

async fn open(node: &Node, connector: &Connector) -> Result<Stream, OpenError> {
    let channel: Channel = connector.dialer.connect(connector.endpoint(&node.address)?).await?;
    let began = Instant::now();
    let (pipeline, to_write) = Pipeline::new();
    let mut request = tonic::Request::new(Coalesced::new(to_write));
    if let Some(value) = connector.wanted.to_header().and_then(|text| text.parse().ok()) {
        request.metadata_mut().insert(shop::HEADER, value);
    }
    let replies = DatabaseClient::new(channel).pipeline(request).await?;
    let rtt = began.elapsed();
    let answer = match replies.metadata().get_bin(shop::DESCRIPTION_KEY) {
        Some(value) => {
            let described = value.to_bytes().ok().and_then(|bytes| Description::decode(bytes).ok());
            Answer::Described(Box::new(
                described.as_ref().and_then(Wire::from_wire).ok_or(OpenError::Description)?,
            ))
        }
        // A node describes itself only to a caller that asks for a shop.
        None => Answer::Silent,
    };
    Ok(Stream { pipeline: Arc::new(pipeline), replies: replies.into_inner(), rtt, answer })
}

/// Write coalescing. The first call after an idle period yields once, so that tasks that are already runnable
/// can add theirs to the same write. It uses no timer.
struct Coalesced {
    calls: mpsc::Receiver<Call>,
    was_idle: bool,
}

impl Coalesced {
    fn new(calls: mpsc::Receiver<Call>) -> Self {
        Coalesced { calls, was_idle: true }
    }
}

impl tokio_stream::Stream for Coalesced {
    type Item = Call;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Call>> {
        if self.was_idle && !self.calls.is_empty() {
            self.was_idle = false;
            // Requeue behind the runnable tasks.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let next = self.calls.poll_recv(context);
        self.was_idle = next.is_pending();
        next
    }
}

/// Delivers replies until the stream ends. Returns its replacement if it stalled.
async fn serve(
    node: &Node,
    connector: &Connector,
    stream: Stream,
    attempt_timeout: Duration,
    connected: &Notify,
) -> Option<Stream> {
    let Stream { pipeline, replies, rtt, answer } = stream;
    tracing::debug!(node = node.name, address = %node.address, "connected");
    if let Some(view) = &connector.view {
        view.hear(node, answer);
    }
    node.connected(Arc::clone(&pipeline));
    connected.notify_waiters();
    let monitor = detector::monitor(Arc::clone(&pipeline), attempt_timeout, rtt);
    let _monitor = AbortOnDropHandle::new(tokio::spawn(monitor));
    let mut deliver = Box::pin(deliver(node.name.clone(), Arc::clone(&pipeline), replies));
    tokio::select! {
        biased;
        () = &mut deliver => {
            disconnect(node, connector);
            None
        }
        replacement = detector::when_stalled(&pipeline, attempt_timeout / 2, || connect(node, connector)) => {
            tracing::info!(node = node.name, "replacing a stalled connection");
            // A large reply on a slow link looks the same, so calls in flight may still finish.
            let draining = Arc::clone(&pipeline);
            tokio::spawn(async move {
                let _ = tokio::time::timeout(DRAIN, deliver).await;
                draining.close();
            });
            Some(replacement)
        }
    }
}

async fn deliver(node: String, pipeline: Arc<Pipeline>, mut replies: tonic::Streaming<Reply>) {
    loop {
        match replies.message().await {
            Ok(Some(reply)) => pipeline.complete(reply),
            Ok(None) => break tracing::debug!(node, "the node closed the stream"),
            Err(status) => break tracing::debug!(node, %status, "the stream broke"),
        }
    }
}
