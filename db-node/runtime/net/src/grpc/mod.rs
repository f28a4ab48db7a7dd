//! The gRPC server of every process.

mod connections;

use std::time::Duration;

use axum::Router;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Error, Server};

use crate::{Accepted, Guard};
pub use connections::{Connection, connections, secured};

/// Large enough that only the limits on calls and messages apply backpressure.
const WINDOW_BYTES: u32 = 16 << 20;
/// Real clients send the HTTP/2 preface at once.
pub const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);
/// Streams on one connection: clients need one or two.
const STREAMS: u32 = 32;
/// The keepalive interval, which detects clients whose machine has vanished.
const PING_AFTER: Duration = Duration::from_secs(10);

/// A gRPC connection, with the permit that counts it towards the service's limit.
pub type Diverted = (Accepted, Box<dyn Send>);

/// The connections of a gRPC server.
pub struct Grpc {
    /// Accepted, and past any TLS handshake.
    pub incoming: BoxStream<'static, std::io::Result<Connection<crate::Stream>>>,
    /// Whether the port serves probes and metrics too.
    pub accepts_http1: bool,
}

impl Grpc {
    /// The connections that an HTTP server on the same port passes on.
    pub fn diverted(connections: UnboundedReceiver<Diverted>) -> Grpc {
        let connection =
            |(it, permit): Diverted| Ok(Connection::new(it.stream, it.caller, PREFACE_TIMEOUT, permit));
        // The end of the stream would close the peers' connections before the drain.
        let incoming = UnboundedReceiverStream::new(connections).map(connection).chain(stream::pending());
        Grpc { incoming: incoming.boxed(), accepts_http1: false }
    }

    /// Serves those whom the guard admits, until `close` is cancelled.
    pub fn serve(
        self,
        routes: Router,
        guard: Guard,
        close: CancellationToken,
    ) -> BoxFuture<'static, Result<(), Error>> {
        Server::builder()
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_concurrent_streams(STREAMS)
            .http2_keepalive_interval(Some(PING_AFTER))
            .accept_http1(self.accepts_http1)
            .add_routes(guard.protect(routes).into())
            .serve_with_incoming_shutdown(self.incoming, close.cancelled_owned())
            .boxed()
    }
}
