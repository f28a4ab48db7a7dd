//! The accept loop, with connection limits and timeouts.
//!
//! Keep-alive connections hold file descriptors, so their number is bounded; further ones wait in the listen
//! backlog. Connections from an address over its share are closed at once, which keeps the backlog moving.
//!
//! Only HTTP/1.1 is served, so a connection has one request in flight. HTTP/2 would buffer hundreds of
//! responses for a slow client.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use agora_net::{Accepted, Acceptor, Caller, Io, Stream};
use axum::body::Body;
use axum::extract::Request;
use axum::http::Extensions;
use axum::response::Response;
use axum::serve::Listener;
use bytes::{Buf, Bytes};
use futures::FutureExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;
use tower::util::BoxCloneService;

use super::{Client, ConcurrencyLimit, Permit, forwarded};
use crate::Network;

/// Bounds the request line and headers. It is small because a connection never shrinks its buffer.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Boxed, so that hyper is compiled once for all servers.
pub type HttpService = BoxCloneService<Request, Response, Infallible>;

/// Takes over a gRPC connection, with the permits that count it towards the limits.
pub type Divert = Arc<dyn Fn(Accepted, Box<dyn Send>) + Send + Sync>;

/// Given a response that is about to be written, returns the one to send in its place.
pub type Rewrite = fn(&[u8]) -> Option<Bytes>;

/// Who may speak gRPC on a port that has no TLS.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum GrpcCallers {
    /// For a port of the cluster alone.
    Any,
    /// For a port that faces the public.
    ThisMachine,
}

/// A listener with connection limits.
pub struct Connections {
    listener: TcpListener,
    permits: Arc<Semaphore>,
    shares: Arc<ConcurrencyLimit>,
    timeouts: Timeouts,
    acceptor: Acceptor,
    proxies: Arc<[Network]>,
    grpc: Option<(Divert, GrpcCallers)>,
    rewrite: Rewrite,
}

/// Timeouts that close a connection.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Between requests.
    pub idle: Duration,
    /// From the first byte of a request to the first byte of its response.
    pub request: Duration,
}

impl Connections {
    /// Allows up to `max` open connections.
    pub fn new(listener: TcpListener, max: usize, timeouts: Timeouts) -> Self {
        let shares = ConcurrencyLimit::new(max - max / 5);
        Connections {
            listener,
            permits: Arc::new(Semaphore::new(max)),
            shares,
            timeouts,
            acceptor: Acceptor::Plain,
            proxies: Arc::default(),
            grpc: None,
            rewrite: |_| None,
        }
    }

    /// Another listener under the same limits and with the same TLS.
    pub fn also_on(&self, listener: TcpListener) -> Self {
        let (permits, shares) = (Arc::clone(&self.permits), Arc::clone(&self.shares));
        let (timeouts, acceptor) = (self.timeouts, self.acceptor.clone());
        Connections {
            listener,
            permits,
            shares,
            timeouts,
            acceptor,
            proxies: Arc::default(),
            grpc: None,
            rewrite: self.rewrite,
        }
    }

    /// With TLS, if the acceptor has it.
    pub fn secured(self, acceptor: Acceptor) -> Self {
        Connections { acceptor, ..self }
    }

    /// Takes the client's address from these proxies.
    pub fn behind(self, proxies: &[Network]) -> Self {
        Connections { proxies: proxies.into(), ..self }
    }

    /// Replaces the errors that hyper answers by itself, without calling the service.
    pub fn rewriting(self, rewrite: Rewrite) -> Self {
        Connections { rewrite, ..self }
    }

    /// Shares the port with a gRPC server.
    pub fn diverting_grpc(self, divert: Divert, callers: GrpcCallers) -> Self {
        Connections { grpc: Some((divert, callers)), ..self }
    }

    /// Serves HTTP until `stop` is cancelled, then finishes the requests in flight.
    pub async fn serve(self, service: HttpService, stop: &CancellationToken) {
        let mut http = http1::Builder::new();
        http.max_buf_size(HEAD_BYTES_MAX).half_close(true);
        let (proxies, stopping) = (Arc::clone(&self.proxies), stop.clone());
        let handle = move |connection, Peer(address), caller: Caller| async move {
            let add_peer = move |request: hyper::Request<Incoming>| {
                let mut request = request.map(Body::new);
                let client = forwarded::client(address.ip(), request.headers(), &proxies);
                request.extensions_mut().insert(Peer(SocketAddr::new(client, address.port())));
                request.extensions_mut().insert(caller.clone());
                request
            };
            let service = TowerToHyperService::new(service.map_request(add_peer));
            let mut serving = pin!(http.serve_connection(TokioIo::new(connection), service));
            // Connection errors concern only the client.
            if stopping.run_until_cancelled(serving.as_mut()).await.is_none() {
                serving.as_mut().graceful_shutdown();
                let _ = serving.await;
            }
        };
        self.for_each(handle, stop).await;
    }

    /// Runs `handle` on each connection after its TLS handshake. Once stopped, waits for the open ones.
    pub async fn for_each<F>(
        mut self,
        handle: impl FnOnce(Connection<Stream>, Peer, Caller) -> F + Clone + Send + 'static,
        stop: &CancellationToken,
    ) where
        F: Future<Output = ()> + Send,
    {
        let open = TaskTracker::new();
        while let Some((connection, address)) = stop.run_until_cancelled(self.accept()).await {
            let (handle, acceptor, stop) = (handle.clone(), self.acceptor.clone(), stop.clone());
            let is_trusted =
                !matches!(acceptor, Acceptor::Plain) || self.is_local(&connection.stream, address);
            let grpc = self.grpc.clone().filter(|(_, callers)| is_trusted || *callers == GrpcCallers::Any);
            let grpc = grpc.map(|(divert, _)| divert);
            open.spawn(
                async move {
                    let secured = stop.run_until_cancelled(connection.secure(&acceptor, grpc)).await;
                    if let Some((connection, caller)) = secured.flatten() {
                        handle(connection, Peer(address), caller).await;
                    }
                }
                .boxed(),
            );
        }
        // Close the listener, so that new clients fail over at once.
        drop(self);
        open.close();
        open.wait().await;
    }

    /// A proxy on this machine speaks for others.
    fn is_local(&self, stream: &TcpStream, caller: SocketAddr) -> bool {
        let ip = caller.ip();
        !self.proxies.iter().any(|network| network.contains(ip))
            && (ip.to_canonical().is_loopback() || stream.local_addr().is_ok_and(|own| own.ip() == ip))
    }

    /// Accepts the next connection from an address within its share.
    async fn next(&mut self) -> (TcpStream, SocketAddr, Permit) {
        loop {
            let (stream, address) = Listener::accept(&mut self.listener).await;
            // Each connection of a proxy may be another client's.
            let is_proxy = self.proxies.iter().any(|network| network.contains(address.ip()));
            let client = if is_proxy { Client::of(address) } else { Client::at(address.ip()) };
            if let Some(share) = self.shares.try_acquire(client) {
                return (stream, address, share);
            }
        }
    }

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok();
        let (stream, address, share) = self.next().await;
        // Responses are small and written whole, so Nagle's algorithm would only add latency.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "can't set TCP_NODELAY");
        }
        let timeouts = self.timeouts;
        let timer = Box::pin(sleep(timeouts.idle));
        let connection = Connection {
            stream,
            timeouts,
            timer,
            in_request: false,
            rewrite: self.rewrite,
            replacement: None,
            _permits: (permit, share),
        };
        (connection, address)
    }
}

/// A request extension with the client's socket address.
#[derive(Clone, Copy, Debug)]
pub struct Peer(pub SocketAddr);

impl Peer {
    /// The client that sent a request.
    pub fn client(extensions: &Extensions) -> Client {
        let peer = extensions.get::<Peer>();
        peer.map_or_else(|| Client::of(()), |Peer(address)| Client::at(address.ip()))
    }
}

/// A stream that enforces the timeouts and holds its permits.
pub struct Connection<S = TcpStream> {
    stream: S,
    timeouts: Timeouts,
    timer: Pin<Box<Sleep>>,
    /// A request has begun, and was not answered yet.
    in_request: bool,
    rewrite: Rewrite,
    /// The unsent rest of a response that replaces one of hyper's.
    replacement: Option<Bytes>,
    _permits: (Option<OwnedSemaphorePermit>, Permit),
}

impl Connection {
    /// `None`: the handshake failed, or the connection was diverted.
    async fn secure(self, acceptor: &Acceptor, grpc: Option<Divert>) -> Option<(Connection<Stream>, Caller)> {
        let Connection { stream, timeouts, timer, in_request, rewrite, replacement, _permits } = self;
        let (stream, caller) = match grpc {
            None => acceptor.accept(stream).await?,
            Some(divert) => {
                let acceptor = acceptor.for_client(&stream).await?;
                let accepted = timeout(timeouts.idle, acceptor.accept_either(stream)).await.ok()??;
                if accepted.is_grpc {
                    divert(accepted, Box::new(_permits));
                    return None;
                }
                (accepted.stream, accepted.caller)
            }
        };
        Some((Connection { stream, timeouts, timer, in_request, rewrite, replacement, _permits }, caller))
    }
}

impl<S: Io> Connection<S> {
    /// Switches between the idle timeout and the request timeout.
    fn set_in_request(&mut self, in_request: bool) {
        if self.in_request != in_request {
            self.in_request = in_request;
            let timeouts = if in_request { self.timeouts.request } else { self.timeouts.idle };
            self.timer.as_mut().reset(Instant::now() + timeouts);
        }
    }

    /// Fails a blocked write at the deadline. A client that pipelines requests and never reads would
    /// otherwise hold the connection forever, because no read is polled meanwhile.
    fn with_write_timeout(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        match written {
            Poll::Pending if self.timer.as_mut().poll(cx).is_ready() => {
                Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
            }
            // A long download is not idle.
            Poll::Ready(Ok(1..)) => {
                self.timer.as_mut().reset(Instant::now() + self.timeouts.idle);
                written
            }
            written => written,
        }
    }

    /// Writes the replacement for `written`, then reports `written` as sent. Returns `None` if it needs no
    /// replacement.
    fn poll_replacement(&mut self, cx: &mut Context<'_>, written: &[u8]) -> Option<Poll<io::Result<usize>>> {
        if self.replacement.is_none() {
            self.replacement = Some((self.rewrite)(written)?);
        }
        while let Some(left) = self.replacement.as_mut().filter(|left| !left.is_empty()) {
            match Pin::new(&mut self.stream).poll_write(cx, left) {
                Poll::Ready(Ok(count)) => left.advance(count),
                Poll::Ready(Err(error)) => return Some(Poll::Ready(Err(error))),
                Poll::Pending => return Some(Poll::Pending),
            }
        }
        self.replacement = None;
        Some(Poll::Ready(Ok(written.len())))
    }
}

impl<S: Io> AsyncRead for Connection<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.timer.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if read.is_ready() {
            self.set_in_request(true);
        }
        read
    }
}

impl<S: Io> AsyncWrite for Connection<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.set_in_request(false);
        let written = match self.poll_replacement(cx, bytes) {
            Some(done) => done,
            None => Pin::new(&mut self.stream).poll_write(cx, bytes),
        };
        self.with_write_timeout(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS buffers, so this too can wait for the client.
        let done = Pin::new(&mut self.stream).poll_flush(cx);
        self.with_write_timeout(cx, done.map_ok(|()| 0)).map_ok(drop)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.with_write_timeout(cx, done.map_ok(|()| 0)).map_ok(drop)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.set_in_request(false);
        // hyper's own errors have no body, so they are a single slice.
        let replacement = if let [head] = parts { self.poll_replacement(cx, head) } else { None };
        let written = match replacement {
            Some(done) => done,
            None => Pin::new(&mut self.stream).poll_write_vectored(cx, parts),
        };
        self.with_write_timeout(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    async fn listen(max: usize, idle: Duration, request: Duration) -> (Connections, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (Connections::new(listener, max, Timeouts { idle, request }), address)
    }

    #[tokio::test]
    async fn each_write_of_a_long_response_extends_the_idle_timeout() {
        let (mut connections, address) = listen(5, 60_000 * MS, 60_000 * MS).await;
        let _client = TcpStream::connect(address).await.unwrap();
        let (mut connection, _) = connections.accept().await;
        for _ in 0..2 {
            let before = connection.timer.deadline();
            sleep(5 * MS).await;
            connection.write_all(b"chunk").await.unwrap();
            assert!(connection.timer.deadline() > before);
        }
    }

    #[tokio::test]
    async fn neither_another_machine_nor_a_proxy_counts_as_local() {
        let (mut connections, address) = listen(5, 60_000 * MS, 60_000 * MS).await;
        let _client = TcpStream::connect(address).await.unwrap();
        let (Connection { stream, .. }, caller) = connections.accept().await;
        assert!(connections.is_local(&stream, caller));
        assert!(!connections.is_local(&stream, ([192, 0, 2, 1], 1).into()));
        assert!(!connections.behind(&["127.0.0.1".to_owned().try_into().unwrap()]).is_local(&stream, caller));
    }

    #[tokio::test]
    async fn an_idle_connection_times_out() {
        let (mut connections, address) = listen(1, 60_000 * MS, 60_000 * MS).await;
        let mut client = TcpStream::connect(address).await.unwrap();
        let (mut connection, _) = connections.accept().await;
        client.write_all(b"x").await.unwrap();
        assert_eq!(connection.read_u8().await.unwrap(), b'x');
        // Shortened only after the read, so that a stall of this test cannot trigger it early.
        connection.timeouts.idle = 20 * MS;
        connection.write_all(b"y").await.unwrap();
        assert_eq!(connection.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn an_endless_request_times_out() {
        let (mut connections, address) = listen(1, 20_000 * MS, 20 * MS).await;
        let mut client = TcpStream::connect(address).await.unwrap();
        let (mut connection, _) = connections.accept().await;
        let drips = async {
            loop {
                tokio::time::sleep(MS).await;
                client.write_all(b"x").await.unwrap();
            }
        };
        let read = async {
            loop {
                if let Err(error) = connection.read_u8().await {
                    return error;
                }
            }
        };
        tokio::select! {
            () = drips => {},
            error = read => assert_eq!(error.kind(), io::ErrorKind::TimedOut),
        }
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_times_out() {
        let (mut connections, address) = listen(1, 20 * MS, 20 * MS).await;
        let _client = TcpStream::connect(address).await.unwrap();
        let (mut connection, _) = connections.accept().await;
        let answers = vec![0; 64 << 20];
        assert_eq!(connection.write_all(&answers).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    /// Sends bytes, and reads until the connection closes.
    async fn answer(address: SocketAddr, sent: &[u8]) -> String {
        let mut client = TcpStream::connect(address).await.unwrap();
        // The server may reset the connection before reading everything.
        let _ = client.write_all(sent).await;
        let mut answer = Vec::new();
        let _ = client.read_to_end(&mut answer).await;
        String::from_utf8(answer).unwrap()
    }

    #[tokio::test]
    async fn only_http_1_with_a_bounded_head_is_served() {
        let (connections, address) = listen(2, 60_000 * MS, 60_000 * MS).await;
        let stop = CancellationToken::new();
        let (shutdown, router) = (stop.clone(), axum::Router::new().fallback(async || "served"));
        let server =
            tokio::spawn(async move { connections.serve(HttpService::new(router), &shutdown).await });
        let asks = |header: usize| {
            format!("GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nA: {}\r\n\r\n", "a".repeat(header))
        };
        assert!(answer(address, asks(HEAD_BYTES_MAX / 2).as_bytes()).await.ends_with("\r\n\r\nserved"));
        assert!(answer(address, asks(HEAD_BYTES_MAX).as_bytes()).await.starts_with("HTTP/1.1 431 "));
        let http_2 = answer(address, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await;
        assert!(!http_2.contains("served"), "{http_2:?}");
        let idle = TcpStream::connect(address).await.unwrap();
        stop.cancel();
        server.await.unwrap();
        drop(idle);
    }

    #[tokio::test]
    async fn accept_waits_for_a_permit() {
        let (mut connections, address) = listen(1, 60_000 * MS, 60_000 * MS).await;
        let _clients =
            (TcpStream::connect(address).await.unwrap(), TcpStream::connect(address).await.unwrap());
        let (first, _) = connections.accept().await;
        let mut second = Box::pin(connections.accept());
        let at_once = futures::future::poll_immediate(&mut second).await;
        assert!(at_once.is_none());
        drop(first);
        second.await;
    }

    #[tokio::test]
    async fn connections_over_an_addresses_share_are_closed() {
        let (mut connections, address) = listen(5, 60_000 * MS, 60_000 * MS).await;
        let connect = async || TcpStream::connect(address).await.unwrap();
        let mut taken = Vec::new();
        for _ in 0..4 {
            taken.push((connect().await, connections.accept().await));
        }
        let mut one_more = connect().await;
        let mut next = Box::pin(connections.accept());
        let mut byte = [0];
        tokio::select! {
            _ = &mut next => panic!("it has more than its share"),
            end = one_more.read(&mut byte) => assert_eq!(end.unwrap(), 0, "closed"),
        }
        drop(taken.pop());
        let _again = connect().await;
        next.await;
    }
}
