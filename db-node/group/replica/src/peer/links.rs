//! All links of a node, and the failure detector over them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agora_identity::Generation;
use agora_net::HostPort;
use agora_runtime::recorder::is_on;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::connection::{Connection, LinkError};
use super::dial::{Dial, Lane};
use super::handshake::Handshake;
use super::link::{CONNECT_OVERDUE, Closed, Link, LinkState, Local, NO_ANSWER};
use super::node_id::NodeId;
use super::notes::{Fitness, Note, Notes};
use super::tap::{self, Payload};
use super::timing::{RttSamples, Timers, Timing};
use crate::runtime;

/// Links by member id. Cheap to clone.
#[derive(Clone)]
pub struct Links(Arc<Shared>);

struct Shared {
    local: Arc<Local>,
    by_member: RwLock<BTreeMap<usize, (Arc<Link>, DropGuard)>>,
    /// The number of streams that each peer holds open to this node.
    incoming: Mutex<BTreeMap<usize, usize>>,
    stop: CancellationToken,
}

/// What is known of a peer.
#[derive(Clone, Debug, Default)]
pub struct Heard {
    /// `None` unless it is connected.
    pub node: Option<NodeId>,
    pub note: Note,
}

/// Counts a peer's stream as open while it lives.
pub(super) struct Incoming(Links, usize);

impl Drop for Incoming {
    fn drop(&mut self) {
        let Incoming(Links(shared), member) = self;
        let mut incoming = shared.incoming.lock();
        match incoming.remove(member) {
            Some(streams @ 2..) => drop(incoming.insert(*member, streams - 1)),
            _ => shared.local.handshake.hooks.disconnected(*member),
        }
        shared.local.changes.send_replace(());
    }
}

impl Links {
    /// No links yet. `stop` closes all streams, in both directions.
    pub fn new(handshake: Handshake, dial: Arc<dyn Dial>, timing: Timing, stop: CancellationToken) -> Links {
        let local = Arc::new(Local { handshake, dial, timing, changes: watch::Sender::new(()) });
        Links(Arc::new(Shared { local, by_member: RwLock::default(), incoming: Mutex::default(), stop }))
    }

    /// Opens links to these members, and closes all others.
    pub fn keep(&self, members: &BTreeMap<usize, HostPort>) {
        let mut links = self.0.by_member.write();
        links.retain(|member, (link, _)| members.get(member) == Some(&link.address));
        for (member, address) in members.iter().filter(|(member, _)| **member != self.handshake().me.member())
        {
            links.entry(*member).or_insert_with(|| {
                let (link, stop) = (Arc::new(self.link(*member, address.clone())), self.0.stop.child_token());
                runtime::spawn(stop.clone().run_until_cancelled_owned(Arc::clone(&link).run()));
                (link, stop.drop_guard())
            });
        }
    }

    fn link(&self, member: usize, address: HostPort) -> Link {
        Link::new(Arc::clone(&self.0.local), member, address)
    }

    pub(super) fn handshake(&self) -> &Handshake {
        &self.0.local.handshake
    }

    pub(super) fn stop(&self) -> CancellationToken {
        self.0.stop.clone()
    }

    pub(super) fn incoming(&self, member: usize) -> Incoming {
        *self.0.incoming.lock().entry(member).or_default() += 1;
        Incoming(self.clone(), member)
    }

    fn of<T>(&self, member: usize, look: impl FnOnce(&LinkState) -> Option<T>) -> Option<T> {
        look(&self.0.by_member.read().get(&member)?.0.state.lock())
    }

    fn each<T>(&self, look: impl Fn(&LinkState) -> Option<T>) -> Vec<T> {
        self.0.by_member.read().values().filter_map(|(link, _)| look(&link.state.lock())).collect()
    }

    /// A member stops sending to a peer that it shuns at once, although the link lasts until its next keepalive.
    fn send<T>(&self, member: usize, send: impl FnOnce(&Connection) -> Option<T>) -> Option<T> {
        let is_shunned = self.notes().trail.shuns(member);
        self.of(member, |link| send(link.connection.as_ref().filter(|_| !is_shunned)?))
    }

    pub fn notes(&self) -> &Notes {
        &self.handshake().notes
    }

    /// All peers, connected or not.
    pub fn heard(&self) -> Vec<Heard> {
        self.each(|link| {
            Some(Heard { node: link.connection.as_ref().map(|it| it.peer), note: link.note.clone() })
        })
    }

    /// `None` unless the node is connected.
    pub fn fitness(&self, node: NodeId) -> Option<Fitness> {
        self.of(node.member(), |link| (link.connection.as_ref()?.peer == node).then(|| link.note.fitness()))
    }

    /// Whether a group with a better claim to this node has called it as its member.
    pub(crate) fn is_claimed(&self, generation: Generation) -> bool {
        let (peers, callers) = (self.0.by_member.read(), self.notes().foreign_callers.lock());
        let outsiders = callers.iter().filter(|caller| !peers.contains_key(caller)).count();
        agora_identity::node::is_claimed(generation, peers.len() + 1, outsiders)
    }

    /// Queues a one-way message. `None` if the member is not connected; an error if its queue is full.
    pub fn post(&self, member: usize, lane: Lane, payload: Bytes) -> Option<Result<(), LinkError>> {
        let kept = is_on().then(|| payload.clone());
        let posted = self.send(member, |connection| Some(connection.post(lane, payload)));
        if let Some(payload) = kept.filter(|_| posted != Some(Ok(()))) {
            self.dropped(member, Payload::Message(&payload), why_unsent(&posted));
        }
        posted
    }

    /// Tells the recorder of a payload that is not sent.
    pub fn dropped(&self, member: usize, payload: Payload<'_>, why: &str) {
        tap::dropped(self.handshake().hooks.describer(), member, payload, why);
    }

    /// Queues a request at once, so that requests on a lane arrive in the order of these calls. The reply has no timeout.
    pub fn call(
        &self,
        node: NodeId,
        lane: Lane,
        payload: Bytes,
    ) -> Result<impl Future<Output = Result<Bytes, LinkError>> + use<>, LinkError> {
        let kept = is_on().then(|| payload.clone());
        let called = self.send(node.member(), |connection| {
            (connection.peer == node).then(|| connection.call(lane, payload))
        });
        if let Some(payload) = kept.filter(|_| !matches!(called, Some(Ok(_)))) {
            self.dropped(node.member(), Payload::Request(&payload, lane), why_unsent(&called));
        }
        called.unwrap_or(Err(LinkError::Down))
    }

    /// Signals connections made and broken.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.local.changes.subscribe()
    }

    /// Identifies the node at an address, over a temporary connection.
    pub async fn identify(&self, member: usize, address: HostPort) -> Result<NodeId, String> {
        let opened = timeout(CONNECT_OVERDUE, self.link(member, address).open(Lane::Control)).await;
        opened.map_err(|_| NO_ANSWER)?.map(|opened| opened.peer).map_err(|closed| closed.to_string())
    }

    /// The connected peers and their addresses.
    pub fn present(&self) -> BTreeMap<NodeId, String> {
        self.0
            .by_member
            .read()
            .values()
            .filter_map(|(link, _)| Some((link.peer()?, link.address.to_string())))
            .collect()
    }

    /// The node that is connected as this member.
    pub fn node(&self, member: usize) -> Option<NodeId> {
        self.of(member, |link| Some(link.connection.as_ref()?.peer))
    }

    pub fn is_up(&self, node: NodeId) -> bool {
        self.node(node.member()) == Some(node)
    }

    pub async fn until_up(&self, node: NodeId) {
        let mut changes = self.changes();
        while !self.is_up(node) && changes.changed().await.is_ok() {}
    }

    /// Whether a node's process has ended: its connections broke in both directions, or another node took its place.
    pub fn is_dead(&self, node: NodeId) -> bool {
        match self.node(node.member()) {
            Some(peer) => peer != node,
            None => {
                self.of(node.member(), |link| link.last_peer) == Some(node)
                    && !self.0.incoming.lock().contains_key(&node.member())
            }
        }
    }

    /// How long the link to `node` has been down.
    pub fn down_for(&self, node: NodeId) -> Duration {
        self.of(node.member(), |link| link.down_since).map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The members whose links are down, and why.
    pub fn unreachable(&self) -> Vec<(usize, String)> {
        let links = self.0.by_member.read();
        let why = |link: &Link| link.state.lock().closed.as_ref().map(Closed::to_string);
        links.iter().filter_map(|(member, (link, _))| Some((*member, why(link)?))).collect()
    }

    /// The time since a node last replied to a request.
    pub fn silence(&self, node: NodeId) -> Duration {
        self.of(node.member(), |link| link.last_reply).map_or(Duration::MAX, |at| at.elapsed())
    }

    /// The silence after which this node is suspected.
    pub fn failure_timeout(&self, node: NodeId) -> Duration {
        self.of(node.member(), |link| link.timers).unwrap_or_else(|| self.timers()).failure_timeout
    }

    /// The timers of the farthest peer that a quorum needs, so that one slow peer does not slow the group.
    pub fn timers(&self) -> Timers {
        let mut timers = self.each(|link| link.connection.as_ref().and(link.timers));
        timers.sort_unstable_by_key(|timers| (timers.failure_timeout, timers.rtt));
        timers.truncate(self.0.by_member.read().len().div_ceil(2));
        timers.pop().unwrap_or_else(|| RttSamples::default().timers(self.0.local.timing))
    }

    /// Why a peer refuses this node, if one does.
    pub fn refusal(&self) -> Option<String> {
        let refusals = self.each(|link| match &link.closed {
            Some(Closed::Refused(why)) => Some(why.clone()),
            _ => None,
        });
        refusals.into_iter().next()
    }

    /// Estimates of these members' wall clocks.
    pub fn clocks_ms(&self, members: &[usize]) -> impl Iterator<Item = u64> {
        members.iter().filter_map(|member| self.of(*member, |link| link.clock?.now_ms()))
    }
}

fn why_unsent<T>(attempt: &Option<T>) -> &'static str {
    if attempt.is_some() { "the queue is full" } else { "the link is down" }
}
