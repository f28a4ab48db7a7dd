//! A simulated network of ordered streams, with latency and partitions.
//!
//! Like TCP with keepalives, a cut stream buffers its data until it heals or times out. Killing a process
//! closes its streams, which peers notice after a delay.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use agora_group_replica::peer::framing::ECHO;
use agora_group_replica::peer::{Dial, Lane, Packets, PeerService, Replies};
use agora_net::HostPort;
use agora_proto::peer::Packet;
use agora_proto::peer::packet::Body;
use agora_proto::raft as pb;
use futures::future::{BoxFuture, FutureExt, ready};
use futures::stream::{BoxStream, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::{Instant, interval, sleep, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::ack_checker::{AckChecker, Tap};
use super::executor;

/// The maximum message delay at each jitter level.
pub(super) const DELAYS_MAX: [Duration; 3] =
    [Duration::from_millis(2), Duration::from_millis(20), Duration::from_millis(150)];
/// How often a cut stream checks whether it has healed.
const POLL_INTERVAL: Duration = Duration::from_millis(7);
/// A cut stream times out after this long.
const SILENCE_MAX: Duration = Duration::from_secs(4);
const SILENCE_TICK: Duration = Duration::from_millis(200);
const QUEUE: usize = 256;
const MTU: usize = 1400;

/// Changes a reply.
pub(super) type Forgery = Box<dyn Fn(&mut pb::raft_reply::Body) + Send>;
type PacketForgery = Box<dyn Fn(&mut Body) + Send>;

/// All members' network. All clones are the same.
#[derive(Clone, Default)]
pub(super) struct Network(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    services: BTreeMap<usize, PeerService>,
    /// Cut links, as `(from, to)`.
    cut: BTreeSet<(usize, usize)>,
    /// Members whose requests are dropped, but not their replies.
    muted: BTreeSet<usize>,
    /// Links that drop requests on the bulk lane.
    withheld: BTreeSet<(usize, usize)>,
    /// Links whose streams stall permanently at the first packet above the MTU.
    black_holes: BTreeSet<(usize, usize)>,
    /// Streams opened on this link and lane up to this instant are stalled permanently.
    stalled: Vec<(usize, usize, Lane, Instant)>,
    /// How many streams were opened.
    dials: usize,
    jitter: usize,
    /// Added to every message's delay.
    latency: Duration,
    /// The delay per request byte, by recipient.
    throttle: BTreeMap<usize, Duration>,
    ack_checker: AckChecker,
    /// Rewrites of replies, by sender.
    forged: BTreeMap<usize, PacketForgery>,
}

impl std::fmt::Debug for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Network")
    }
}

impl Network {
    pub(super) fn listen(&self, at: usize, service: PeerService) {
        self.0.lock().services.insert(at, service);
    }

    pub(super) fn service(&self, at: usize) -> Option<PeerService> {
        self.0.lock().services.get(&at).cloned()
    }

    /// Takes the first loss of an acknowledged entry since the last call.
    pub(super) fn take_lost_ack(&self) -> Option<String> {
        self.0.lock().ack_checker.violation.take()
    }

    pub(super) fn unlisten(&self, at: usize) {
        // Drop it outside the lock, since that may close streams.
        let service = self.0.lock().services.remove(&at);
        drop(service);
    }

    pub(super) fn cut(&self, from: usize, to: usize) {
        self.0.lock().cut.insert((from, to));
    }

    /// Drops a member's outgoing requests. It can still reply.
    pub(super) fn mute(&self, at: usize) {
        self.0.lock().muted.insert(at);
    }

    /// Drops entries on a link, but not heartbeats, until the network heals.
    pub(super) fn withhold_entries(&self, from: usize, to: usize) {
        self.0.lock().withheld.insert((from, to));
    }

    pub(super) fn black_hole(&self, from: usize, to: usize) {
        self.0.lock().black_holes.insert((from, to));
    }

    /// Stalls the stream that is open now. A new one works.
    pub(super) fn stall(&self, from: usize, to: usize, lane: Lane) {
        self.0.lock().stalled.push((from, to, lane, Instant::now()));
    }

    pub(super) fn dials(&self) -> usize {
        self.0.lock().dials
    }

    pub(super) fn heal(&self) {
        self.0.lock().black_holes.clear();
        self.0.lock().withheld.clear();
        self.0.lock().cut.clear();
    }

    /// Sets or clears the rewrite of a member's replies.
    pub(super) fn forge(&self, at: usize, forgery: Option<Forgery>) {
        self.forge_packets(at, move |body| {
            if let (Some(forge), Body::Payload(payload)) = (&forgery, body) {
                let mut reply = pb::RaftReply::decode(payload.clone()).unwrap();
                forge(reply.body.as_mut().unwrap());
                *payload = reply.encode_to_vec().into();
            }
        });
    }

    pub(super) fn forge_packets(&self, at: usize, forgery: impl Fn(&mut Body) + Send + 'static) {
        self.0.lock().forged.insert(at, Box::new(forgery));
    }

    /// Selects an element of [`DELAYS_MAX`].
    pub(super) fn set_jitter(&self, jitter: usize) {
        self.0.lock().jitter = jitter;
    }

    pub(super) fn set_latency(&self, latency: Duration) {
        self.0.lock().latency = latency;
    }

    /// Limits the request bandwidth of each stream to a member.
    pub(super) fn throttle(&self, to: usize, bytes_a_second: u32) {
        self.0.lock().throttle.insert(to, Duration::from_secs(1) / bytes_a_second);
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.0.lock().cut.contains(&(from, to))
    }

    fn is_silent(&self, one: usize, other: usize) -> bool {
        self.is_cut(one, other)
            || self.is_cut(other, one)
            || executor::is_paused(one)
            || executor::is_paused(other)
    }

    /// When a message that is sent now arrives, unless it is held up.
    fn arrival(&self) -> Instant {
        let longest = DELAYS_MAX[self.0.lock().jitter % DELAYS_MAX.len()];
        let latency = self.0.lock().latency;
        Instant::now() + latency + executor::random_below(longest).unwrap_or(longest)
    }

    async fn travel(&self, from: usize, to: usize) {
        sleep_until(self.arrival()).await;
        self.until_connected(from, to).await;
    }

    async fn until_connected(&self, from: usize, to: usize) {
        while self.is_cut(from, to) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// A member's attachment to the network.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) network: Network,
    pub(super) at: usize,
}

impl Dial for Endpoint {
    fn dial(
        &self,
        to: usize,
        _: HostPort,
        lane: Lane,
        requests: Packets,
    ) -> BoxFuture<'static, Result<Replies, String>> {
        let (network, from) = (self.network.clone(), self.at);
        Box::pin(async move {
            network.0.lock().dials += 1;
            network.travel(from, to).await;
            network.travel(to, from).await;
            let service = network.service(to).ok_or_else(|| "connection refused".to_string())?;
            let broken = CancellationToken::new();
            let (to_service, arriving) = mpsc::channel(QUEUE);
            let (to_link, replies) = mpsc::channel(QUEUE);
            let there = Pipe { network: network.clone(), from, to, asks: Some(lane), broken: broken.clone() };
            let tap = Arc::new(Mutex::new(Tap::default()));
            let (asking, state) = (Arc::clone(&tap), Arc::clone(&network.0));
            let carried = move |request| {
                asking.lock().request(&request, &state.lock().ack_checker);
                Ok::<_, Status>(request)
            };
            executor::spawn_on(None, there.carry(requests, to_service, carried, Message::encoded_len));
            let answer = async move { service.accept(ReceiverStream::new(arriving).boxed()) };
            let answers = executor::spawn_on(Some(to), answer);
            let back =
                Pipe { network: network.clone(), from: to, to: from, asks: None, broken: broken.clone() };
            executor::spawn_on(None, async move {
                if let Ok(answers) = answers.await {
                    let state = Arc::clone(&back.network.0);
                    let carried = |reply: Result<Packet, Status>| {
                        let mut reply = reply.map_err(|status| status.to_string())?;
                        let mut state = state.lock();
                        tap.lock().reply(&reply, &mut state.ack_checker);
                        if let (Some(forge), Some(body)) = (state.forged.get(&to), &mut reply.body)
                            && reply.id != ECHO
                        {
                            forge(body);
                        }
                        Ok(reply)
                    };
                    back.carry(answers, to_link, carried, |reply| {
                        reply.as_ref().map_or(0, Message::encoded_len)
                    })
                    .await;
                }
            });
            executor::spawn_on(None, time_out(network, (from, to), broken));
            Ok(ReceiverStream::new(replies).boxed())
        })
    }
}

/// One direction of a stream.
struct Pipe {
    network: Network,
    from: usize,
    to: usize,
    /// The lane whose requests it carries, or `None` for replies.
    asks: Option<Lane>,
    broken: CancellationToken,
}

impl Pipe {
    fn loses(&self) -> bool {
        let state = self.network.0.lock();
        let is_withheld = |lane| lane == Lane::Bulk && state.withheld.contains(&(self.from, self.to));
        self.asks.is_some_and(|lane| state.muted.contains(&self.from) || is_withheld(lane))
    }

    fn stalls(&self, opened: Instant, bytes: usize) -> bool {
        let state = self.network.0.lock();
        let is_this =
            |&(from, to, lane, at)| (from, to, Some(lane)) == (self.from, self.to, self.asks) && opened <= at;
        state.stalled.iter().any(is_this)
            || (bytes > MTU && state.black_holes.contains(&(self.from, self.to)))
    }

    async fn carry<A, B>(
        self,
        from: BoxStream<'static, A>,
        to: mpsc::Sender<B>,
        carried: impl Fn(A) -> B,
        bytes: fn(&A) -> usize,
    ) {
        let broken = self.broken.clone();
        tokio::select! {
            biased;
            () = broken.cancelled() => {},
            () = self.carry_on(from, to, carried, bytes) => {},
        }
        // Closing one direction closes both.
        broken.cancel();
    }

    async fn carry_on<A, B>(
        &self,
        from: BoxStream<'static, A>,
        to: mpsc::Sender<B>,
        carried: impl Fn(A) -> B,
        bytes: fn(&A) -> usize,
    ) {
        // Delays overlap, but order is preserved.
        let (sent, opened) = (from.enumerate(), Instant::now());
        // The handshake always passes, with its two probes on the bulk lane.
        let handshake = if self.asks == Some(Lane::Bulk) { 3 } else { 1 };
        let sent =
            sent.filter_map(|(number, one)| ready((number < handshake || !self.loses()).then_some(one)));
        let travel = |one| sleep_until(self.network.arrival()).map(|()| one);
        let mut arriving = sent.map(travel).buffered(QUEUE);
        while let Some(one) = arriving.next().await {
            self.network.until_connected(self.from, self.to).await;
            if self.stalls(opened, bytes(&one)) {
                return to.closed().await;
            }
            let each_byte = self.asks.and(self.network.0.lock().throttle.get(&self.to).copied());
            if let Some(each_byte) = each_byte {
                sleep(each_byte * u32::try_from(bytes(&one)).unwrap()).await;
            }
            if to.send(carried(one)).await.is_err() {
                return;
            }
        }
        // The close is delayed like a message.
        self.network.travel(self.from, self.to).await;
    }
}

/// Closes a stream after [`SILENCE_MAX`] without connectivity.
async fn time_out(network: Network, (from, to): (usize, usize), broken: CancellationToken) {
    let mut silent = Duration::ZERO;
    let mut ticks = interval(SILENCE_TICK);
    while !broken.is_cancelled() && silent < SILENCE_MAX {
        tokio::select! {
            biased;
            () = broken.cancelled() => {},
            _ = ticks.tick() => {},
        }
        silent = if network.is_silent(from, to) { silent + SILENCE_TICK } else { Duration::ZERO };
    }
    broken.cancel();
}
