//! The gRPC server of a node, and that of a frontend, which serves only its recorder.

use std::time::Duration;

use agora_net::{Accepted, CertRole};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::{Error, Server};

use crate::access;
use crate::connections::Connection;

/// Large enough that only the limits on calls and messages apply backpressure.
const WINDOW_BYTES: u32 = 16 << 20;
/// Real clients send the HTTP/2 preface at once.
pub(crate) const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);
/// Streams on one connection: clients need one or two.
const STREAMS: u32 = 32;
/// The keepalive interval, which detects clients whose machine has vanished.
const PING_AFTER: Duration = Duration::from_secs(10);

/// A gRPC connection, with the permit that counts it towards the service's limit.
pub type Diverted = (Accepted, Box<dyn Send>);

/// The connections of a gRPC server.
pub(crate) struct Grpc {
    pub incoming: BoxStream<'static, std::io::Result<Connection<agora_net::Stream>>>,
    pub accepts_http1: bool,
}

impl Grpc {
    /// The connections that an HTTP server on the same port passes on.
    pub(crate) fn diverted(connections: UnboundedReceiver<Diverted>) -> Grpc {
        let connection =
            |(it, permit): Diverted| Ok(Connection::new(it.stream, it.caller, PREFACE_TIMEOUT, permit));
        // The end of the stream would close the peers' connections before the drain.
        let incoming = UnboundedReceiverStream::new(connections).map(connection).chain(stream::pending());
        Grpc { incoming: incoming.boxed(), accepts_http1: false }
    }

    pub(crate) fn serve(
        self,
        routes: Routes,
        close: CancellationToken,
    ) -> BoxFuture<'static, Result<(), Error>> {
        Server::builder()
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_concurrent_streams(STREAMS)
            .http2_keepalive_interval(Some(PING_AFTER))
            .accept_http1(self.accepts_http1)
            .add_routes(routes)
            .serve_with_incoming_shutdown(self.incoming, close.cancelled_owned())
            .boxed()
    }
}

/// Serves the recorder of a process that is no node, until it exits.
pub fn serve_recorder(connections: UnboundedReceiver<Diverted>) -> BoxFuture<'static, Result<(), Error>> {
    let routes = access::guard(Routes::new(agora_recorder::service()).into_axum_router(), CertRole::Admin);
    Grpc::diverted(connections).serve(routes, CancellationToken::new())
}
