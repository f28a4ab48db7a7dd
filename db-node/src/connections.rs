//! Connections to a node, bounded in number: each takes a file handle, and those are few and needed for the data, too.
//! When all places are taken new connections wait in the operating system's queue until one is closed. So one on which
//! nobody begins to speak HTTP/2 is given up; whoever has begun is asked by pings whether it is still there.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use agora_net::{Acceptor, Caller, Io};
use futures::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};
use tonic::transport::server::Connected;

/// When no connection can be had from the operating system (it has no more file handles, say), the next attempt is made after this.
const AFTER_ERROR: Duration = Duration::from_millis(100);

/// What every client of HTTP/2 begins with.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const PREFACE_BYTES: usize = PREFACE.len();

/// A connection with a place of its own.
pub(crate) struct Connection<S = TcpStream> {
    stream: S,
    caller: Caller,
    /// It began with something else, such as a scrape. No pings watch it, so it keeps its deadline.
    is_http1: bool,
    /// So many bytes of the preface have not come.
    missing: usize,
    /// When it is given up if they still have not.
    due: Pin<Box<Sleep>>,
    _place: OwnedSemaphorePermit,
}

/// The connections that come in, at most so many at a time, each of which has to begin within this time. Ends never.
pub(crate) fn connections(
    listener: TcpListener,
    most: usize,
    begin_within: Duration,
) -> impl Stream<Item = io::Result<Connection>> {
    let places = Arc::new(Semaphore::new(most));
    futures::stream::unfold((listener, places), move |(listener, places)| async move {
        let place = Arc::clone(&places).acquire_owned().await.ok()?;
        let stream = accept(&listener).await;
        let due = Box::pin(sleep(begin_within));
        let connection = Connection {
            stream,
            caller: Caller::Unauthenticated,
            is_http1: false,
            missing: PREFACE_BYTES,
            due,
            _place: place,
        };
        Some((Ok(connection), (listener, places)))
    })
}

/// Those that pass the TLS handshake. Handshakes run concurrently, bounded by the places that they hold.
pub(crate) fn secured(
    incoming: impl Stream<Item = io::Result<Connection>>,
    acceptor: Acceptor,
) -> impl Stream<Item = io::Result<Connection<agora_net::Stream>>> {
    let handshakes = incoming.map(move |connection| {
        let acceptor = acceptor.clone();
        async move {
            let Connection { stream, is_http1, missing, due, _place, .. } = connection.ok()?;
            let (stream, caller) = acceptor.accept(stream).await?;
            Some(Ok(Connection { stream, caller, is_http1, missing, due, _place }))
        }
    });
    handshakes.buffer_unordered(usize::MAX).filter_map(std::future::ready)
}

async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                // Messages are small and written at once: waiting for more to send would only delay them.
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(%error, "can't set TCP_NODELAY");
                }
                return stream;
            }
            Err(error) => {
                tracing::warn!(%error, "can't accept a connection");
                tokio::time::sleep(AFTER_ERROR).await;
            }
        }
    }
}

impl<S: Io> Connected for Connection<S> {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller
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
        if read.is_pending() && (self.missing > 0 || self.is_http1) && self.due.as_mut().poll(cx).is_ready() {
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
    async fn who_finds_all_places_taken_waits_for_one() {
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
    async fn who_does_not_begin_to_speak_is_given_up() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming = pin!(connections(listener, 1, 20 * MS));
        let (partial, other) = (&PREFACE[..PREFACE_BYTES - 1], &[0; PREFACE_BYTES][..]);
        for (bytes, is_given_up) in [(&[][..], true), (partial, true), (other, true), (PREFACE, false)] {
            let said = bytes.len();
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(bytes).await.unwrap();
            let mut connection = incoming.next().await.unwrap().unwrap();
            // What was said may take longer to come than there is time to begin.
            let mut come = [0; PREFACE_BYTES];
            while said > 0 && connection.stream.peek(&mut come).await.unwrap() < said {}
            let patience = if is_given_up { 60_000 * MS } else { 100 * MS };
            let read = timeout(patience, connection.read_to_end(&mut Vec::new())).await;
            let timed_out = matches!(read, Ok(Err(error)) if error.kind() == io::ErrorKind::TimedOut);
            assert_eq!(timed_out, is_given_up, "after {said} bytes");
        }
    }
}
