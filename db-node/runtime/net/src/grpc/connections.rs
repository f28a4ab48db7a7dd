//! Limits incoming connections, to leave file descriptors for storage.
//!
//! At the limit, new connections wait in the listen backlog. So a connection that does not send the HTTP/2
//! preface in time is closed. After the preface, keepalive pings detect dead clients.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Sleep, sleep};
use tonic::transport::server::Connected;

use crate::{Acceptor, Caller, Io};

/// The pause after `accept` fails, for example for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The HTTP/2 client preface.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const PREFACE_BYTES: usize = PREFACE.len();

/// A connection that counts towards the limit.
pub struct Connection<S = TcpStream> {
    stream: S,
    caller: Caller,
    /// It sent something other than the preface, such as a scrape. It gets no pings, so it keeps its
    /// deadline.
    is_http1: bool,
    /// Preface bytes not yet received.
    missing: usize,
    /// The deadline for the preface.
    deadline: Pin<Box<Sleep>>,
    _permit: Box<dyn Send>,
}

impl<S> Connection<S> {
    /// `permit` is held until the connection closes.
    pub fn new(stream: S, caller: Caller, preface_timeout: Duration, permit: Box<dyn Send>) -> Self {
        let deadline = Box::pin(sleep(preface_timeout));
        Connection { stream, caller, is_http1: false, missing: PREFACE_BYTES, deadline, _permit: permit }
    }
}

/// Accepts connections forever, with at most `limit` open at a time.
pub fn connections(
    listener: TcpListener,
    limit: usize,
    preface_timeout: Duration,
) -> impl Stream<Item = io::Result<Connection>> {
    let permits = Arc::new(Semaphore::new(limit));
    futures::stream::unfold((listener, permits), move |(listener, permits)| async move {
        let permit = Arc::clone(&permits).acquire_owned().await.ok()?;
        let stream = accept(&listener).await;
        let caller = Caller::plain(stream.peer_addr().ok().map(|peer| peer.ip()));
        let connection = Connection::new(stream, caller, preface_timeout, Box::new(permit));
        Some((Ok(connection), (listener, permits)))
    })
}

/// Yields the connections that pass the TLS handshake. Handshakes run concurrently, bounded by the connection
/// limit.
pub fn secured(
    incoming: impl Stream<Item = io::Result<Connection>>,
    acceptor: Acceptor,
) -> impl Stream<Item = io::Result<Connection<crate::Stream>>> {
    let handshakes = incoming.map(move |connection| {
        let acceptor = acceptor.clone();
        async move {
            let Connection { stream, is_http1, missing, deadline, _permit, .. } = connection.ok()?;
            let (stream, caller) = acceptor.accept(stream).await?;
            Some(Ok(Connection { stream, caller, is_http1, missing, deadline, _permit }))
        }
    });
    handshakes.buffer_unordered(usize::MAX).filter_map(std::future::ready)
}

async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                // Messages are small and written whole, so Nagle's algorithm would only delay them.
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(%error, "can't set TCP_NODELAY");
                }
                return stream;
            }
            Err(error) => {
                tracing::warn!(%error, "can't accept a connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

impl<S: Io> Connected for Connection<S> {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl<S: Io> AsyncRead for Connection<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        let expected = PREFACE.iter().skip(PREFACE_BYTES - self.missing);
        self.is_http1 |=
            expected.zip(buffer.filled().iter().skip(before)).any(|(expected, byte)| expected != byte);
        self.missing = self.missing.saturating_sub(buffer.filled().len() - before);
        if read.is_pending()
            && (self.missing > 0 || self.is_http1)
            && self.deadline.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl<S: Io> AsyncWrite for Connection<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn a_connection_beyond_the_limit_waits() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming = pin!(connections(listener, 1, 60_000 * MS));
        let _one = TcpStream::connect(address).await.unwrap();
        let first = incoming.next().await.unwrap().unwrap();
        let two = TcpStream::connect(address).await.unwrap();
        assert!(incoming.next().now_or_never().is_none());
        drop(first);
        let second = incoming.next().await.unwrap().unwrap();
        assert_eq!(second.stream.peer_addr().unwrap(), two.local_addr().unwrap());
    }

    #[tokio::test]
    async fn a_connection_without_a_preface_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming = pin!(connections(listener, 1, 20 * MS));
        let (partial, other) = (&PREFACE[..PREFACE_BYTES - 1], &[0; PREFACE_BYTES][..]);
        for (bytes, is_closed) in [(&[][..], true), (partial, true), (other, true), (PREFACE, false)] {
            let sent = bytes.len();
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(bytes).await.unwrap();
            let mut connection = incoming.next().await.unwrap().unwrap();
            // Wait for the bytes, which may arrive later than the short timeout.
            let mut received = [0; PREFACE_BYTES];
            while sent > 0 && connection.stream.peek(&mut received).await.unwrap() < sent {}
            let wait = if is_closed { 60_000 * MS } else { 100 * MS };
            let read = timeout(wait, connection.read_to_end(&mut Vec::new())).await;
            let timed_out = matches!(read, Ok(Err(error)) if error.kind() == io::ErrorKind::TimedOut);
            assert_eq!(timed_out, is_closed, "after {sent} bytes");
        }
    }
}
