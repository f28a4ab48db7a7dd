//! Ends a connection once the peer's certificate is revoked, or its CA is no longer trusted.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use rustls::CommonState;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::credentials::{Credentials, RELOAD_INTERVAL};
use crate::trust::Side;
use crate::{Io, Stream};

/// A peer whose certificate is verified again after each reload.
pub(crate) struct Peer {
    credentials: Credentials,
    side: Side,
    /// Of the files that last verified it.
    generation: u64,
    chain: Vec<CertificateDer<'static>>,
    /// The time of verification. A connection may outlive a certificate that was renewed since.
    connected: UnixTime,
}

impl Peer {
    /// Must precede the handshake, so that no reload is missed.
    pub fn expect(side: Side, credentials: &Credentials) -> Peer {
        let (generation, credentials) = (credentials.current().generation, credentials.clone());
        Peer { credentials, side, generation, chain: Vec::new(), connected: UnixTime::now() }
    }

    pub(crate) fn identified_by(self, handshake: &CommonState) -> Peer {
        Peer { chain: handshake.peer_certificates().unwrap_or_default().to_vec(), ..self }
    }

    pub fn guard(self, stream: impl Io + 'static) -> Stream {
        Box::new(Revocable { stream, peer: self, next_check: Box::pin(sleep(RELOAD_INTERVAL)) })
    }

    fn verify(&mut self) -> Result<(), rustls::Error> {
        let current = self.credentials.current();
        if current.generation != self.generation {
            current.trust.verify(self.side, &self.chain, self.connected)?;
            self.generation = current.generation;
        }
        Ok(())
    }
}

struct Revocable<S> {
    stream: S,
    peer: Peer,
    /// Stays elapsed after a failure, so that all further I/O fails too.
    next_check: Pin<Box<Sleep>>,
}

impl<S: Io> Revocable<S> {
    fn checked(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut S>> {
        while self.next_check.as_mut().poll(cx).is_ready() {
            if let Err(error) = self.peer.verify() {
                tracing::warn!(%error, "closing a connection whose certificate is no longer trusted");
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
            self.next_check.as_mut().reset(Instant::now() + RELOAD_INTERVAL);
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl<S: Io> AsyncRead for Revocable<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.checked(cx)?.poll_read(cx, buffer)
    }
}

impl<S: Io> AsyncWrite for Revocable<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.checked(cx)?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.checked(cx)?.poll_write_vectored(cx, slices)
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
