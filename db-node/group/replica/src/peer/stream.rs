//! The dialer's end of one lane.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use agora_proto::peer::packet::Body;
use agora_proto::peer::{Hello, HelloReply, Packet};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use super::connection::SendQueue;
use super::dial::{Lane, Packets, Replies};
use super::framing::{ECHO, Reassembler, VERSION, split};
use super::watchdog::Activity;

/// Path MTU probes, which fill an Ethernet frame and a jumbo frame.
pub(super) const PROBE_BYTES: usize = 1500;
pub(super) const JUMBO_PROBE_BYTES: usize = 9216;
/// Probes are this many of their own round trips apart, so that they take little of a slow link.
const PROBE_SPACING: u32 = 20;
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(30);

pub(super) struct Stream {
    /// Keepalives and probes, which bypass the send queue.
    urgent: mpsc::Sender<Packet>,
    replies: Replies,
    reassembler: Reassembler,
    sent: Arc<AtomicBool>,
    received: bool,
    keepalive_sent: Option<Instant>,
    next_probe: Instant,
}

fn packet(hello: Hello) -> Packet {
    Packet { id: VERSION, body: Some(Body::Hello(hello)) }
}

fn echo(bytes: usize) -> Packet {
    Packet { id: ECHO, body: Some(Body::Payload(vec![0; bytes].into())) }
}

impl Stream {
    /// Dials, and exchanges the handshake.
    pub(super) async fn open(
        hello: Hello,
        dial: impl FnOnce(Packets) -> BoxFuture<'static, Result<Replies, String>>,
    ) -> Result<(Stream, SendQueue, HelloReply), String> {
        let ((queue, queued), (urgent, bypassing)) = (SendQueue::new(), mpsc::channel(1));
        let sent = Arc::<AtomicBool>::default();
        let fragments = queued.flat_map({
            let sent = Arc::clone(&sent);
            move |packet| {
                sent.store(true, Ordering::Relaxed);
                stream::iter(split(packet))
            }
        });
        let rest = stream::select(ReceiverStream::new(bypassing), fragments);
        let mut replies = dial(stream::iter([packet(hello)]).chain(rest).boxed()).await?;
        let Some(Packet { id: VERSION, body: Some(Body::HelloReply(reply)) }) = replies.try_next().await?
        else {
            return Err("the peer sent no handshake of this transport version".into());
        };
        let stream = Stream {
            urgent,
            replies,
            reassembler: Reassembler::default(),
            sent,
            received: false,
            keepalive_sent: None,
            next_probe: Instant::now(),
        };
        Ok((stream, queue, reply))
    }

    /// Waits until a packet of this size has crossed the path in both directions. Only before the queue is used.
    pub(super) async fn probe(&mut self, bytes: usize) -> Result<(), String> {
        // If the stream has ended, reading it says why.
        let _ = self.urgent.try_send(echo(bytes));
        while self.next().await?.0 != ECHO {}
        Ok(())
    }

    /// The next whole reply, with its id. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<(u64, Body), String> {
        loop {
            let Packet { id, body } = self.replies.try_next().await?.ok_or("the peer closed the stream")?;
            self.received = true;
            let whole = match body {
                Some(Body::Payload(part)) => self.reassembler.push(id, part)?.map(Body::Payload),
                other => other,
            };
            if let Some(body) = whole {
                return Ok((id, body));
            }
        }
    }

    /// On the bulk lane it is also a probe: a node that can't receive large packets may never have to send one.
    pub(super) fn send_keepalive(&mut self, lane: Lane, hello: impl FnOnce() -> Hello) {
        let now = *self.keepalive_sent.insert(Instant::now());
        let keepalive = match lane {
            Lane::Bulk => echo(if now >= self.next_probe { PROBE_BYTES } else { 0 }),
            _ => packet(hello()),
        };
        // One that can't be sent times out like any other.
        let _ = self.urgent.try_send(keepalive);
    }

    /// The round-trip time of the keepalive in flight.
    pub(super) fn keepalive_answered(&mut self) -> Option<Duration> {
        let sent = self.keepalive_sent.take()?;
        if sent >= self.next_probe {
            self.next_probe = sent + (sent.elapsed() * PROBE_SPACING).min(PROBE_INTERVAL_MAX);
        }
        Some(sent.elapsed())
    }

    pub(super) fn take_activity(&mut self) -> Activity {
        Activity {
            sent: self.sent.swap(false, Ordering::Relaxed),
            received: std::mem::take(&mut self.received),
            keepalive_in_flight: self.keepalive_sent.is_some(),
        }
    }
}
