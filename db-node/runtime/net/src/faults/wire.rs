//! A dialed connection that obeys the faults.
//!
//! Each direction is a delay line, so a delay adds latency without limiting bandwidth. A write returns once the line has
//! it, as with a socket's buffer. Reads drive both lines, because HTTP/2 and a TLS handshake always have one pending.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::{Direction, cross_since, is_hindered};

const CHUNK_BYTES: usize = 16 << 10;
/// A full line pushes back on its sender.
const CHUNKS_MAX: usize = 1024;

pub(crate) struct Wire<T> {
    socket: T,
    address: String,
    outgoing: Line,
    incoming: Line,
    /// The socket's end or error has entered the incoming line, which delays it like data.
    has_ended: bool,
}

#[derive(Default)]
struct Line {
    crossing: FuturesOrdered<BoxFuture<'static, io::Result<Vec<u8>>>>,
    arrived: VecDeque<u8>,
}

impl Line {
    fn is_empty(&self) -> bool {
        self.crossing.is_empty() && self.arrived.is_empty()
    }

    fn push(&mut self, address: &str, direction: Direction, chunk: io::Result<Vec<u8>>) {
        let (sent, address) = (Instant::now(), address.to_owned());
        self.crossing.push_back(Box::pin(async move {
            cross_since(sent, &address, direction).await;
            chunk
        }));
    }

    /// The next bytes that have arrived. None if nothing is crossing, or at the end of the stream.
    fn poll_arrived(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        if self.arrived.is_empty() {
            self.arrived = ready!(self.crossing.poll_next_unpin(cx)).transpose()?.unwrap_or_default().into();
        }
        Poll::Ready(Ok(self.arrived.make_contiguous()))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> Wire<T> {
    pub(crate) fn new(socket: T, address: String) -> Self {
        Wire { socket, address, outgoing: Line::default(), incoming: Line::default(), has_ended: false }
    }

    fn is_direct(&self) -> bool {
        self.outgoing.is_empty() && self.incoming.is_empty() && !self.has_ended && !is_hindered(&self.address)
    }

    /// Writes what has crossed to the socket. Ready once the line is empty.
    fn poll_deliver(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.outgoing.is_empty() {
            let bytes = ready!(self.outgoing.poll_arrived(cx))?;
            let written = ready!(Pin::new(&mut self.socket).poll_write(cx, bytes))?;
            self.outgoing.arrived.drain(..written);
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Wire<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.is_direct() {
            return Pin::new(&mut this.socket).poll_read(cx, out);
        }
        let _ = this.poll_deliver(cx)?;
        while !this.has_ended && this.incoming.crossing.len() < CHUNKS_MAX {
            let mut room = vec![0; CHUNK_BYTES];
            let mut room = ReadBuf::new(&mut room);
            let Poll::Ready(read) = Pin::new(&mut this.socket).poll_read(cx, &mut room) else { break };
            this.has_ended = room.filled().is_empty();
            this.incoming.push(&this.address, Direction::In, read.map(|()| room.filled().to_vec()));
        }
        if this.incoming.is_empty() && !this.has_ended {
            return Poll::Pending;
        }
        let bytes = ready!(this.incoming.poll_arrived(cx))?;
        let count = bytes.len().min(out.remaining());
        out.put_slice(&bytes[..count]);
        this.incoming.arrived.drain(..count);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Wire<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.is_direct() {
            return Pin::new(&mut this.socket).poll_write_vectored(cx, parts);
        }
        if this.poll_deliver(cx)?.is_pending() && this.outgoing.crossing.len() >= CHUNKS_MAX {
            return Poll::Pending;
        }
        let chunk = Vec::from_iter(parts.iter().flat_map(|part| part.iter().copied()).take(CHUNK_BYTES));
        let count = chunk.len();
        this.outgoing.push(&this.address, Direction::Out, Ok(chunk));
        let _ = this.poll_deliver(cx)?;
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_deliver(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
