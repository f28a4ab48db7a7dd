//! Keeps one peer connected. If either lane breaks, both reconnect.
//!
//! The handshake is repeated as the keepalive, and also samples the round-trip time and the peer's clock.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use agora_net::Address;
use agora_proto::peer::packet::Body;
use agora_proto::peer::{HelloReply, Packet};
use futures::future::try_join;
use futures::stream::{self, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::clock::Heard;
use super::connection::{Connection, LinkError, SendQueue};
use super::dial::{Dial, Lane, Replies};
use super::handshake::Handshake;
use super::node_id::NodeId;
use super::timing::{RttSamples, Timers, Timing};
use crate::runtime;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(300);
/// The interval and the timeout of keepalives. On the bulk lane they queue behind data.
const CONTROL_KEEPALIVE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(4));
const BULK_KEEPALIVE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(60));

/// What all links of a node share.
pub(super) struct Local {
    pub(super) handshake: Handshake,
    pub(super) dial: Arc<dyn Dial>,
    pub(super) timing: Timing,
    pub(super) changes: watch::Sender<()>,
}

pub(super) struct Link {
    local: Arc<Local>,
    member: usize,
    pub(super) address: SocketAddr,
    pub(super) state: Mutex<LinkState>,
}

#[derive(Default)]
pub(super) struct LinkState {
    pub(super) connection: Option<Connection>,
    pub(super) last_peer: Option<NodeId>,
    pub(super) last_reply: Option<Instant>,
    pub(super) clock: Option<Heard>,
    pub(super) timers: Option<Timers>,
    /// Why the last attempt failed, until one succeeds.
    pub(super) closed: Option<Closed>,
    samples: RttSamples,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Closed {
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Network(String),
}

/// One lane, after the handshake.
pub(super) struct Stream {
    pub(super) peer: NodeId,
    keepalives: mpsc::Sender<Packet>,
    replies: Replies,
}

/// Closes the connection however its task ends.
struct Connected<'a>(&'a Link);

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        self.0.state.lock().connection = None;
        self.0.local.changes.send_replace(());
    }
}

impl Link {
    pub(super) fn new(local: Arc<Local>, member: usize, address: SocketAddr) -> Link {
        Link { local, member, address, state: Mutex::default() }
    }

    /// Who is connected, if anyone.
    pub(super) fn peer(&self) -> Option<NodeId> {
        self.state.lock().connection.as_ref().map(|connection| connection.peer)
    }

    /// Connects, and reconnects until it is dropped.
    pub(super) async fn run(self: Arc<Self>) {
        let (peer, address, mut backoff) = (self.member, Address(self.address), BACKOFF_MIN);
        loop {
            let closed = self.connect_and_serve().await;
            self.local.handshake.hooks.disconnected(peer);
            let before = self.state.lock().closed.replace(closed.clone());
            match &closed {
                _ if before.as_ref() == Some(&closed) => {}
                Closed::Refused(why) => tracing::error!(peer, %address, why, "a peer refuses this node"),
                Closed::Network(why) => {
                    tracing::info!(peer, %address, why, "no connection to a peer; retrying")
                }
            }
            backoff = before.map_or(BACKOFF_MIN, |_| (backoff * 2).min(BACKOFF_MAX));
            sleep(backoff / 2 + runtime::random_below(backoff / 2)).await;
        }
    }

    pub(super) async fn connect(&self, lane: Lane) -> Result<(SendQueue, Stream), Closed> {
        let ((queue, packets), (keepalives, hellos)) = (SendQueue::new(), mpsc::channel(1));
        let packets =
            stream::iter([self.hello()]).chain(stream::select(ReceiverStream::new(hellos), packets));
        let connecting = async {
            let mut replies = self.local.dial.dial(self.member, self.address, lane, packets.boxed()).await?;
            match replies.try_next().await?.and_then(|packet| packet.body) {
                Some(Body::HelloReply(reply)) => Ok((reply, replies)),
                _ => Err("the peer sent no handshake".to_string()),
            }
        };
        let connected = timeout(CONNECT_TIMEOUT, connecting).await;
        let (reply, replies) =
            connected.unwrap_or(Err("the peer does not answer".into())).map_err(Closed::Network)?;
        Ok((queue, Stream { peer: self.admit(lane, reply)?, keepalives, replies }))
    }

    fn hello(&self) -> Packet {
        Packet { id: 0, body: Some(Body::Hello(self.local.handshake.hello(self.member))) }
    }

    fn admit(&self, lane: Lane, reply: HelloReply) -> Result<NodeId, Closed> {
        let clock = Heard { clock_ms: reply.clock_ms, at: Instant::now() };
        let peer = self.local.handshake.finish(self.member, reply).map_err(Closed::Refused)?;
        if lane == Lane::Control {
            self.state.lock().clock = Some(clock);
        }
        Ok(peer)
    }

    async fn connect_and_serve(&self) -> Closed {
        let lanes = try_join(self.connect(Lane::Control), self.connect(Lane::Bulk)).await;
        let ((control_queue, control), (bulk_queue, bulk)) = match lanes {
            Ok(lanes) => lanes,
            Err(closed) => return closed,
        };
        if control.peer != bulk.peer {
            return Closed::Network("the peer changed its disk during the handshake".into());
        }
        let _connected = Connected(self);
        {
            let mut state = self.state.lock();
            state.connection = Some(Connection::new(control.peer, control_queue, bulk_queue));
            (state.last_peer, state.closed) = (Some(control.peer), None);
        }
        tracing::info!(peer = self.member, address = %Address(self.address), "connected to a peer");
        self.local.changes.send_replace(());
        runtime::select! {
            closed = self.serve(Lane::Control, control) => closed,
            closed = self.serve(Lane::Bulk, bulk) => closed,
        }
    }

    /// Delivers the replies of a lane and keeps it alive.
    async fn serve(&self, lane: Lane, mut stream: Stream) -> Closed {
        let (interval, limit) = if lane == Lane::Bulk { BULK_KEEPALIVE } else { CONTROL_KEEPALIVE };
        let limit = limit.max(self.local.timing.failure_timeout.unwrap_or_default());
        let (mut timer, mut sent_at) = (pin!(sleep(Duration::ZERO)), None);
        loop {
            let packet = tokio::select! {
                biased;
                packet = stream.replies.next() => packet,
                () = &mut timer => {
                    if sent_at.replace(Instant::now()).is_some() || stream.keepalives.try_send(self.hello()).is_err() {
                        return Closed::Network("the keepalive timed out".into());
                    }
                    timer.as_mut().reset(Instant::now() + limit);
                    continue;
                },
            };
            match packet.unwrap_or_else(|| Err("the peer closed the stream".into())) {
                Ok(Packet { body: Some(Body::HelloReply(reply)), .. }) => {
                    if let Err(refused) = self.admit(lane, reply) {
                        return refused;
                    }
                    if let (Some(sent_at), Lane::Control) = (sent_at.take(), lane) {
                        metrics::histogram!("agora_peer_rtt_seconds", "peer" => self.member.to_string())
                            .record(sent_at.elapsed());
                        let mut state = self.state.lock();
                        state.samples.add(sent_at.elapsed());
                        state.timers = Some(state.samples.timers(self.local.timing));
                    }
                    timer.as_mut().reset(Instant::now() + interval);
                }
                Ok(packet) => self.deliver(packet),
                Err(why) => return Closed::Network(why),
            }
        }
    }

    fn deliver(&self, packet: Packet) {
        let reply = match packet.body {
            Some(Body::Payload(payload)) => Ok(payload),
            Some(Body::Failed(why)) => Err(LinkError::Failed(why)),
            _ => Err(LinkError::unexpected_reply()),
        };
        let mut state = self.state.lock();
        state.last_reply = Some(Instant::now());
        if let Some(connection) = &state.connection {
            connection.complete(packet.id, reply);
        }
    }
}
