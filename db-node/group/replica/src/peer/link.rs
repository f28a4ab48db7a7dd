//! Keeps one peer connected. If either lane breaks or stalls, both reconnect.
//!
//! A link is up only once full-size packets have crossed it. So a path that carries heartbeats but no data looks
//! to the protocols like a partition, which they handle.
//!
//! The handshake is repeated as the control lane's keepalive, and also samples the round-trip time and the peer's clock.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use agora_net::{HostPort, hedged};
use agora_proto::peer::HelloReply;
use agora_proto::peer::packet::Body;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::clock::ClockSample;
use super::connection::{Connection, LinkError, SendQueue};
use super::dial::{Dial, Lane};
use super::framing::ECHO;
use super::handshake::Handshake;
use super::node_id::NodeId;
use super::notes::Note;
use super::stream::{JUMBO_PROBE_BYTES, PROBE_BYTES, Stream};
use super::timing::{RttSamples, Timers, Timing};
use super::watchdog::{TICK, Verdict, Watchdog};
use crate::runtime;

/// After this time an attempt to connect is reported, and hedged.
pub(super) const CONNECT_OVERDUE: Duration = Duration::from_secs(2);
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(300);

pub(super) const NO_ANSWER: &str = "the peer does not answer";
const BLACK_HOLE: &str = "small packets pass, but large ones do not: check the path's MTU";

/// Shared by all links of a node.
pub(super) struct Local {
    pub(super) handshake: Handshake,
    pub(super) dial: Arc<dyn Dial>,
    pub(super) timing: Timing,
    pub(super) changes: watch::Sender<()>,
}

pub(super) struct Link {
    local: Arc<Local>,
    member: usize,
    pub(super) address: HostPort,
    pub(super) state: Mutex<LinkState>,
}

#[derive(Default)]
pub(super) struct LinkState {
    pub(super) connection: Option<Connection>,
    pub(super) last_peer: Option<NodeId>,
    pub(super) last_reply: Option<Instant>,
    /// When the last connection ended, or the link was made.
    pub(super) down_since: Option<Instant>,
    pub(super) clock: Option<ClockSample>,
    /// The latest one. It outlasts the connection.
    pub(super) note: Note,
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
pub(super) struct Opened {
    pub(super) peer: NodeId,
    queue: SendQueue,
    stream: Stream,
}

/// Closes the connection however its task ends.
struct Connected<'a>(&'a Link);

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        (state.connection, state.down_since) = (None, Some(Instant::now()));
        drop(state);
        self.0.local.changes.send_replace(());
    }
}

impl Link {
    pub(super) fn new(local: Arc<Local>, member: usize, address: HostPort) -> Link {
        let state = LinkState { down_since: Some(Instant::now()), ..LinkState::default() };
        Link { local, member, address, state: Mutex::new(state) }
    }

    /// The connected node, if any.
    pub(super) fn peer(&self) -> Option<NodeId> {
        self.state.lock().connection.as_ref().map(|connection| connection.peer)
    }

    /// Connects, and reconnects until it is dropped.
    pub(super) async fn run(self: Arc<Self>) {
        let (mut watchdog, mut backoff) = (Watchdog::default(), BACKOFF_MIN);
        loop {
            let Err(closed) = self.connect_and_serve(&mut watchdog).await;
            let was_up = self.state.lock().closed.is_none();
            self.report(closed);
            backoff = if was_up { BACKOFF_MIN } else { (backoff * 2).min(BACKOFF_MAX) };
            sleep(backoff / 2 + runtime::random_below(backoff / 2)).await;
        }
    }

    fn report(&self, closed: Closed) {
        let (peer, address) = (self.member, &self.address);
        self.local.handshake.hooks.disconnected(peer);
        let before = self.state.lock().closed.replace(closed.clone());
        match &closed {
            _ if before.as_ref() == Some(&closed) => {}
            Closed::Refused(why) => tracing::error!(peer, %address, why, "a peer refuses this node"),
            Closed::Network(why) => tracing::info!(peer, %address, why, "no connection to a peer; retrying"),
        }
    }

    /// Waits for a step of connecting, and reports this cause if it is overdue.
    async fn step<T>(&self, cause: &str, step: impl Future<Output = T>) -> T {
        let mut step = std::pin::pin!(step);
        if let Ok(done) = timeout(CONNECT_OVERDUE, &mut step).await {
            return done;
        }
        self.report(Closed::Network(cause.into()));
        step.await
    }

    pub(super) async fn open(&self, lane: Lane) -> Result<Opened, Closed> {
        let dial = |packets| self.local.dial.dial(self.member, self.address.clone(), lane, packets);
        let opened = Stream::open(self.local.handshake.hello(self.member), dial).await;
        let (stream, queue, reply) = opened.map_err(Closed::Network)?;
        Ok(Opened { peer: self.admit(lane, reply)?, queue, stream })
    }

    async fn open_bulk(&self) -> Result<Opened, Closed> {
        let attempt = || async {
            let mut bulk = self.step(NO_ANSWER, self.open(Lane::Bulk)).await?;
            let began = Instant::now();
            self.step(BLACK_HOLE, bulk.stream.probe(PROBE_BYTES)).await.map_err(Closed::Network)?;
            Ok((bulk, began.elapsed()))
        };
        let (mut bulk, probe_rtt) = hedged(CONNECT_OVERDUE, attempt).await?;
        // Not hedged: copies of this one would congest a slow link.
        let jumbo_bytes = runtime::scaled(JUMBO_PROBE_BYTES, PROBE_BYTES);
        let expected = probe_rtt * jumbo_bytes.div_ceil(PROBE_BYTES) as u32;
        let probed = timeout(CONNECT_OVERDUE + 2 * expected, bulk.stream.probe(jumbo_bytes)).await;
        probed.unwrap_or(Err(BLACK_HOLE.into())).map_err(Closed::Network)?;
        Ok(bulk)
    }

    fn admit(&self, lane: Lane, reply: HelloReply) -> Result<NodeId, Closed> {
        let clock = ClockSample { clock_ms: reply.clock_ms, at: Instant::now() };
        let (peer, note) = self.local.handshake.finish(self.member, reply).map_err(Closed::Refused)?;
        if lane == Lane::Control {
            let mut state = self.state.lock();
            let note = if state.last_peer == Some(peer) { note.after(&state.note) } else { note };
            (state.clock, state.note) = (Some(clock), note);
        }
        Ok(peer)
    }

    async fn connect_and_serve(&self, watchdog: &mut Watchdog) -> Result<Infallible, Closed> {
        // In turn, so that a peer that is down or refuses costs one handshake.
        let bulk = self.open_bulk().await?;
        let control = hedged(CONNECT_OVERDUE, || self.step(NO_ANSWER, self.open(Lane::Control))).await?;
        if control.peer != bulk.peer {
            return Err(Closed::Network("the peer changed its disk during the handshake".into()));
        }
        self.local.handshake.notes.markers.note_connection();
        let _connected = Connected(self);
        {
            let mut state = self.state.lock();
            state.connection =
                Some(Connection::new(self.local.handshake.tap(control.peer), control.queue, bulk.queue));
            (state.last_peer, state.closed, state.down_since) = (Some(control.peer), None, None);
        }
        tracing::info!(peer = self.member, address = %self.address, "connected to a peer");
        self.local.changes.send_replace(());
        watchdog.reconnected();
        let (mut control, mut bulk) = (control.stream, bulk.stream);
        let mut tick = std::pin::pin!(sleep(Duration::ZERO));
        loop {
            runtime::select! {
                reply = control.next() => self.receive(Lane::Control, &mut control, reply)?,
                reply = bulk.next() => self.receive(Lane::Bulk, &mut bulk, reply)?,
                () = &mut tick => {
                    self.watch(watchdog, [&mut control, &mut bulk])?;
                    tick.as_mut().reset(Instant::now() + TICK);
                },
            }
        }
    }

    fn watch(&self, watchdog: &mut Watchdog, mut streams: [&mut Stream; 2]) -> Result<(), Closed> {
        let measured = self.state.lock().timers.map(|timers| timers.failure_timeout);
        let failure_timeout = measured.or(self.local.timing.failure_timeout).unwrap_or_default();
        let verdicts =
            watchdog.tick(streams.each_mut().map(|stream| stream.take_activity()), failure_timeout);
        for ((stream, verdict), lane) in streams.into_iter().zip(verdicts).zip(Lane::BOTH) {
            match verdict {
                Verdict::Wait => {}
                Verdict::SendKeepalive => {
                    stream.send_keepalive(lane, || self.local.handshake.hello(self.member))
                }
                Verdict::Stalled => return Err(Closed::Network("the connection stalled".into())),
            }
        }
        Ok(())
    }

    fn receive(
        &self,
        lane: Lane,
        stream: &mut Stream,
        reply: Result<(u64, Body), String>,
    ) -> Result<(), Closed> {
        let (id, reply) = match reply.map_err(Closed::Network)? {
            (_, Body::HelloReply(reply)) => {
                if let (Some(rtt), Lane::Control) = (stream.keepalive_answered(), lane) {
                    self.sample(rtt);
                }
                return self.admit(lane, reply).map(drop);
            }
            (ECHO, _) => {
                stream.keepalive_answered();
                return Ok(());
            }
            (id, Body::Payload(payload)) => (id, Ok(payload)),
            (id, Body::Failed(why)) => (id, Err(LinkError::Failed(why))),
            (id, Body::Hello(_)) => (id, Err(LinkError::unexpected_reply())),
        };
        let mut state = self.state.lock();
        state.last_reply = Some(Instant::now());
        if let Some(connection) = &state.connection {
            connection.complete(id, reply);
        }
        Ok(())
    }

    fn sample(&self, rtt: Duration) {
        metrics::histogram!("agora_peer_rtt_seconds", "peer" => self.member.to_string()).record(rtt);
        let mut state = self.state.lock();
        state.samples.add(rtt);
        state.timers = Some(state.samples.timers(self.local.timing));
    }
}
