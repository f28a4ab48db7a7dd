//! Connections: bounded in number, and closed when nothing comes on them for long, or a request that never ends.
//!
//! Clients keep connections open between requests, which is welcome; but each takes a file handle, and those are few. When all
//! places are taken new connections wait in the operating system's queue. One address that has taken its share of them gets no
//! more: what it opens is closed, so that the queue goes on for others.
//!
//! HTTP/1.1 alone is spoken, where a connection has one request under way. HTTP/2 would have hundreds, for each of which an answer
//! is kept until its client takes it. And a connection keeps what memory it once took for a request's head, so that is little.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use agora_net::{Acceptor, Caller, Io, Stream};
use agora_process::Network;
use axum::body::Body;
use axum::extract::Request;
use axum::http::Extensions;
use axum::response::Response;
use axum::serve::Listener;
use bytes::{Buf, Bytes};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::{Service, ServiceExt};

use super::places::{Place, Places};
use super::rates::Client;
use super::{bare_errors, forwarded};

/// Longest head of a request: its first line and its headers.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// A listener that bounds what it accepts.
pub struct Connections {
    listener: TcpListener,
    places: Arc<Semaphore>,
    shares: Arc<Places>,
    patience: Patience,
    acceptor: Acceptor,
    proxies: Arc<[Network]>,
}

/// How long a connection is kept open.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// While no request comes.
    pub idle: Duration,
    /// From the first byte of a request to the first one of its answer.
    pub request: Duration,
}

impl Connections {
    /// At most so many at a time, each with this patience.
    pub fn new(listener: TcpListener, most: usize, patience: Patience) -> Self {
        let shares = Places::new(most - most / 5);
        Connections {
            listener,
            places: Arc::new(Semaphore::new(most)),
            shares,
            patience,
            acceptor: Acceptor::Plain,
            proxies: Arc::default(),
        }
    }

    /// Another listener under the same limits and with the same TLS.
    pub fn also_on(&self, listener: TcpListener) -> Self {
        let (places, shares) = (Arc::clone(&self.places), Arc::clone(&self.shares));
        let (patience, acceptor) = (self.patience, self.acceptor.clone());
        Connections { listener, places, shares, patience, acceptor, proxies: Arc::default() }
    }

    /// With TLS, if the acceptor has it.
    pub fn secured(self, acceptor: Acceptor) -> Self {
        Connections { acceptor, ..self }
    }

    /// Takes the client's address from these proxies.
    pub fn behind(self, proxies: &[Network]) -> Self {
        Connections { proxies: proxies.into(), ..self }
    }

    /// Answers the requests that come on them, until told to stop; then only those that are under way.
    pub async fn serve<S>(self, service: S, stop: &CancellationToken)
    where
        S: Service<Request, Response = Response, Error = Infallible> + Clone + Send + 'static,
        S::Future: Send + 'static,
    {
        let mut http = http1::Builder::new();
        http.max_buf_size(HEAD_BYTES_MAX).half_close(true);
        let (proxies, stopping) = (Arc::clone(&self.proxies), stop.clone());
        let speak = move |connection, Peer(address), caller: Caller| async move {
            let from_there = move |request: hyper::Request<Incoming>| {
                let mut request = request.map(Body::new);
                let client = forwarded::client(address.ip(), request.headers(), &proxies);
                request.extensions_mut().insert(Peer(SocketAddr::new(client, address.port())));
                request.extensions_mut().insert(caller);
                request
            };
            let service = TowerToHyperService::new(service.map_request(from_there));
            let mut serving = pin!(http.serve_connection(TokioIo::new(connection), service));
            // How a connection ends is its client's business.
            if stopping.run_until_cancelled(serving.as_mut()).await.is_none() {
                serving.as_mut().graceful_shutdown();
                let _ = serving.await;
            }
        };
        self.each(speak, stop).await;
    }

    /// Speaks a protocol on each connection, after the TLS handshake. Once told to stop, waits for the open ones.
    pub async fn each<F>(
        mut self,
        speak: impl FnOnce(Connection<Stream>, Peer, Caller) -> F + Clone + Send + 'static,
        stop: &CancellationToken,
    ) where
        F: Future<Output = ()> + Send,
    {
        let open = TaskTracker::new();
        while let Some((connection, address)) = stop.run_until_cancelled(self.accept()).await {
            let (speak, acceptor, stop) = (speak.clone(), self.acceptor.clone(), stop.clone());
            open.spawn(async move {
                let secured = stop.run_until_cancelled(connection.secure(&acceptor)).await;
                if let Some((connection, caller)) = secured.flatten() {
                    speak(connection, Peer(address), caller).await;
                }
            });
        }
        // Who connects from now on is refused at once, and tries elsewhere.
        drop(self);
        open.close();
        open.wait().await;
    }

    /// The next one from an address that has not taken its share.
    async fn next(&mut self) -> (TcpStream, SocketAddr, Place) {
        loop {
            let (stream, address) = Listener::accept(&mut self.listener).await;
            // Each connection of a proxy may be another client's.
            let is_proxy = self.proxies.iter().any(|network| network.contains(address.ip()));
            let client = if is_proxy { Client::of(address) } else { Client::at(address.ip()) };
            if let Some(share) = self.shares.take(client) {
                return (stream, address, share);
            }
        }
    }

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        let place = Arc::clone(&self.places).acquire_owned().await.ok();
        let (stream, address, share) = self.next().await;
        // Answers are small and written at once: waiting for more to send would only delay them.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "can't set TCP_NODELAY");
        }
        let patience = self.patience;
        let ends = Box::pin(sleep(patience.idle));
        let connection =
            Connection { stream, patience, ends, in_request: false, instead: None, _places: (place, share) };
        (connection, address)
    }
}

/// Who is at the other end of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Peer(pub SocketAddr);

impl Peer {
    /// Whose address a request came from, by what was put into it.
    pub fn client(extensions: &Extensions) -> Client {
        let peer = extensions.get::<Peer>();
        peer.map_or_else(|| Client::of(()), |Peer(address)| Client::at(address.ip()))
    }
}

/// A connection with a place of its own.
pub struct Connection<S = TcpStream> {
    stream: S,
    patience: Patience,
    /// When patience ends.
    ends: Pin<Box<Sleep>>,
    /// A request has begun, and was not answered yet.
    in_request: bool,
    /// What is being sent instead of what was to be sent.
    instead: Option<Bytes>,
    _places: (Option<OwnedSemaphorePermit>, Place),
}

impl Connection {
    async fn secure(self, acceptor: &Acceptor) -> Option<(Connection<Stream>, Caller)> {
        let Connection { stream, patience, ends, in_request, instead, _places } = self;
        let (stream, caller) = acceptor.accept(stream).await?;
        Some((Connection { stream, patience, ends, in_request, instead, _places }, caller))
    }
}

impl<S: Io> Connection<S> {
    /// Notes that a request has begun, or is being answered.
    fn turn(&mut self, in_request: bool) {
        if self.in_request != in_request {
            self.in_request = in_request;
            let patience = if in_request { self.patience.request } else { self.patience.idle };
            self.ends.as_mut().reset(Instant::now() + patience);
        }
    }

    /// Gives up what can't be sent when patience ends: who sends many requests at once and reads no answer would hold the connection
    /// for ever, since nothing is read from it meanwhile.
    fn unless_given_up(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        match written {
            Poll::Pending if self.ends.as_mut().poll(cx).is_ready() => {
                Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
            }
            // A long download is not idle.
            Poll::Ready(Ok(1..)) => {
                self.ends.as_mut().reset(Instant::now() + self.patience.idle);
                written
            }
            written => written,
        }
    }

    /// Sends what is to be sent instead of this, and then says that this was sent. None: this itself is to be sent.
    fn poll_instead(&mut self, cx: &mut Context<'_>, written: &[u8]) -> Option<Poll<io::Result<usize>>> {
        if self.instead.is_none() {
            self.instead = Some(bare_errors::instead_of(written)?);
        }
        while let Some(left) = self.instead.as_mut().filter(|left| !left.is_empty()) {
            match Pin::new(&mut self.stream).poll_write(cx, left) {
                Poll::Ready(Ok(count)) => left.advance(count),
                Poll::Ready(Err(error)) => return Some(Poll::Ready(Err(error))),
                Poll::Pending => return Some(Poll::Pending),
            }
        }
        self.instead = None;
        Some(Poll::Ready(Ok(written.len())))
    }
}

impl<S: Io> AsyncRead for Connection<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.ends.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if read.is_ready() {
            self.turn(true);
        }
        read
    }
}

impl<S: Io> AsyncWrite for Connection<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.turn(false);
        let written = match self.poll_instead(cx, bytes) {
            Some(done) => done,
            None => Pin::new(&mut self.stream).poll_write(cx, bytes),
        };
        self.unless_given_up(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS buffers, so this too can wait for the client.
        let done = Pin::new(&mut self.stream).poll_flush(cx);
        self.unless_given_up(cx, done.map_ok(|()| 0)).map_ok(drop)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.unless_given_up(cx, done.map_ok(|()| 0)).map_ok(drop)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.turn(false);
        // A bare answer has no body, and so no second part.
        let instead = if let [head] = parts { self.poll_instead(cx, head) } else { None };
        let written = match instead {
            Some(done) => done,
            None => Pin::new(&mut self.stream).poll_write_vectored(cx, parts),
        };
        self.unless_given_up(cx, written)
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

    async fn listen(most: usize, idle: Duration, request: Duration) -> (Connections, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (Connections::new(listener, most, Patience { idle, request }), address)
    }

    #[tokio::test]
    async fn each_write_of_a_long_response_extends_the_idle_timeout() {
        let (mut connections, address) = listen(5, 60_000 * MS, 60_000 * MS).await;
        let _client = TcpStream::connect(address).await.unwrap();
        let (mut connection, _) = connections.accept().await;
        for _ in 0..2 {
            let before = connection.ends.deadline();
            sleep(5 * MS).await;
            connection.write_all(b"chunk").await.unwrap();
            assert!(connection.ends.deadline() > before);
        }
    }

    #[tokio::test]
    async fn a_connection_on_which_nothing_comes_is_ended() {
        let (mut connections, address) = listen(1, 60_000 * MS, 60_000 * MS).await;
        let mut client = TcpStream::connect(address).await.unwrap();
        let (mut connection, _) = connections.accept().await;
        client.write_all(b"x").await.unwrap();
        assert_eq!(connection.read_u8().await.unwrap(), b'x');
        // Only now, when all has come that will: until then this test may stand still for longer.
        connection.patience.idle = 20 * MS;
        connection.write_all(b"y").await.unwrap();
        assert_eq!(connection.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_request_that_goes_on_for_ever_is_ended() {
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
    async fn a_client_that_does_not_read_is_given_up() {
        let (mut connections, address) = listen(1, 20 * MS, 20 * MS).await;
        let _client = TcpStream::connect(address).await.unwrap();
        let (mut connection, _) = connections.accept().await;
        let answers = vec![0; 64 << 20];
        assert_eq!(connection.write_all(&answers).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    /// What comes back for this, until the connection is closed.
    async fn answer(address: SocketAddr, sent: &[u8]) -> String {
        let mut client = TcpStream::connect(address).await.unwrap();
        // What comes too late for the answer may be thrown back.
        let _ = client.write_all(sent).await;
        let mut answer = Vec::new();
        let _ = client.read_to_end(&mut answer).await;
        String::from_utf8(answer).unwrap()
    }

    #[tokio::test]
    async fn requests_of_http_1_with_short_heads_are_answered_and_no_others() {
        let (connections, address) = listen(2, 60_000 * MS, 60_000 * MS).await;
        let stop = CancellationToken::new();
        let (told, router) = (stop.clone(), axum::Router::new().fallback(async || "served"));
        let server = tokio::spawn(async move { connections.serve(router, &told).await });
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
    async fn the_next_one_waits_until_a_place_is_free() {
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
    async fn an_address_that_has_its_share_gets_no_more_and_does_not_hold_up_the_next_one() {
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
