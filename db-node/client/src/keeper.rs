//! The task that keeps a node's stream open: connects, hands replies to their calls, and connects anew when it breaks or stalls.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use agora_net::{Address, Dialer, HANDSHAKE_TIMEOUT, hedged};
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::{Call, Reply};
use backon::{BackoffBuilder, ExponentialBuilder};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::{Channel, Endpoint};

use crate::detector;
use crate::node::Node;
use crate::pipeline::Pipeline;

/// Pauses between attempts to connect: the first, and the longest.
const BACKOFF_FIRST: Duration = Duration::from_millis(20);
const BACKOFF_MOST: Duration = Duration::from_secs(1);
/// A machine that vanished is noticed when it does not answer a ping for this long.
const PING_AFTER: Duration = Duration::from_secs(3);
/// How long a replaced stream is still read: as long as a frontend waits for any call.
const DRAIN: Duration = Duration::from_secs(10);
/// Flow control must not throttle a pipeline: windows far above what is under way.
const WINDOW_BYTES: u32 = 4 << 20;
/// A node makes a system call for each frame: replies that are ready together are to fit into one.
const FRAME_BYTES: u32 = 256 << 10;

/// How connections to a group's nodes are opened.
#[derive(Clone)]
pub(crate) struct Connector {
    pub dialer: Dialer,
    pub timeout: Duration,
}

/// Where a node is reached, without connecting yet.
pub(crate) fn endpoint(node: &Node, connect_timeout: Duration) -> Result<Endpoint, tonic::transport::Error> {
    let endpoint = agora_net::endpoint(Address(node.address))?;
    Ok(endpoint
        .connect_timeout(connect_timeout.max(HANDSHAKE_TIMEOUT))
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .http2_keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_AFTER)
        .keep_alive_while_idle(true))
}

/// Runs until told to stop, or until the node is no more one of the group. `came_up` is notified whenever a stream is open.
pub(crate) async fn keep(
    node: Arc<Node>,
    connector: Connector,
    attempt_timeout: Duration,
    came_up: Arc<Notify>,
    stop: CancellationToken,
) {
    let backoff = ExponentialBuilder::default()
        .with_min_delay(BACKOFF_FIRST)
        .with_max_delay(BACKOFF_MOST)
        .with_jitter()
        .without_max_times();
    let kept = async {
        loop {
            for pause in backoff.build() {
                if let Some(mut stream) = connect(&node, &connector).await {
                    while let Some(next) = serve(&node, &connector, stream, attempt_timeout, &came_up).await {
                        stream = next;
                    }
                    break;
                }
                tokio::time::sleep(pause).await;
            }
            // A node that accepts streams and breaks them at once is not asked in a tight loop either.
            tokio::time::sleep(BACKOFF_FIRST).await;
        }
    };
    tokio::select! {
        () = kept => {}
        () = stop.cancelled() => {}
        () = node.when_let_go() => {}
    }
    if let Some(pipeline) = node.pipeline() {
        pipeline.close();
    }
    node.disconnected();
}

struct Stream {
    pipeline: Arc<Pipeline>,
    replies: tonic::Streaming<Reply>,
    /// A first estimate, from the handshake.
    rtt: Duration,
}

#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error(transparent)]
    Connect(#[from] tonic::transport::Error),
    #[error("{0}")]
    Refused(#[from] tonic::Status),
}

async fn connect(node: &Node, connector: &Connector) -> Option<Stream> {
    let opened = hedged(connector.timeout, || open(node, connector)).await;
    opened.inspect_err(|error| tracing::debug!(node = node.name, ?error, "can't connect")).ok()
}

async fn open(node: &Node, connector: &Connector) -> Result<Stream, OpenError> {
    let channel: Channel = connector.dialer.connect(endpoint(node, connector.timeout)?).await?;
    let began = Instant::now();
    let (pipeline, to_write) = Pipeline::new();
    let replies = DatabaseClient::new(channel).pipeline(Together::new(to_write)).await?;
    let rtt = began.elapsed();
    Ok(Stream { pipeline: Arc::new(pipeline), replies: replies.into_inner(), rtt })
}

/// Calls on their way to a node. The first one wakes this before the tasks that are about to make more. So it lets them have their turn
/// first, and all leave in one write. If there are none, no time passes.
struct Together {
    calls: mpsc::Receiver<Call>,
    are_awaited: bool,
}

impl Together {
    fn new(calls: mpsc::Receiver<Call>) -> Self {
        Together { calls, are_awaited: true }
    }
}

impl tokio_stream::Stream for Together {
    type Item = Call;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Call>> {
        if self.are_awaited && !self.calls.is_empty() {
            self.are_awaited = false;
            // Behind all tasks that are ready now.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let next = self.calls.poll_recv(context);
        self.are_awaited = next.is_pending();
        next
    }
}

/// Delivers replies until the stream ends. Returns its replacement if it stalled.
async fn serve(
    node: &Node,
    connector: &Connector,
    stream: Stream,
    attempt_timeout: Duration,
    came_up: &Notify,
) -> Option<Stream> {
    let Stream { pipeline, replies, rtt } = stream;
    tracing::debug!(node = node.name, address = %Address(node.address), "connected");
    node.connected(Arc::clone(&pipeline));
    came_up.notify_waiters();
    let monitor = detector::monitor(Arc::clone(&pipeline), attempt_timeout, rtt);
    let _monitor = AbortOnDropHandle::new(tokio::spawn(monitor));
    let mut deliver = Box::pin(deliver(node.name.clone(), Arc::clone(&pipeline), replies));
    tokio::select! {
        biased;
        () = &mut deliver => {
            node.disconnected();
            pipeline.close();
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
