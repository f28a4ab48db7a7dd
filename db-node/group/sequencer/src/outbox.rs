//! Sends the protocol's messages over the links. Any may be dropped: a peer asks again for what it lacks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use agora_broadcast::{Body, Config, MemberId, Message};
use agora_group_replica::peer::{Lane, Links, Payload};
use agora_group_replica::runtime;
use agora_net::faults::{Injector, LinkFaults};
use agora_proto::broadcast as pb;
use bytes::Bytes;
use prost::Message as _;
use tokio::sync::Semaphore;

use crate::wire;

/// Retransmitted bytes in flight to one peer; a larger message goes alone. NACKs repeat faster than a slow link delivers, so
/// without this window duplicates would fill it.
const RETRANSMIT_WINDOW_BYTES: u32 = 32 << 10;
/// Messages that injected faults delay at a time. Further ones are lost.
const DELAYED_MAX: usize = 16_384;

#[derive(Clone, Copy)]
enum Route {
    Once(Lane),
    Retransmission,
}

pub(crate) struct Outbox {
    pub(crate) links: Links,
    me: usize,
    /// By member id, for all ids.
    peers: Vec<(Arc<Peer>, Injector)>,
    /// The recipients of a multicast, ascending.
    pub(crate) members: Vec<MemberId>,
    delayed: Arc<Semaphore>,
}

struct Peer {
    links: Links,
    member: usize,
    window: Arc<Semaphore>,
    dropped: AtomicU64,
}

impl Outbox {
    pub(crate) fn new(links: Links, me: usize, faults: &LinkFaults) -> Outbox {
        let peer = |member| {
            let window = Arc::new(Semaphore::new(RETRANSMIT_WINDOW_BYTES as usize));
            let peer = Peer { links: links.clone(), member, window, dropped: AtomicU64::new(0) };
            (Arc::new(peer), Injector::new(*faults, me, member))
        };
        Outbox {
            peers: (0..usize::from(Config::MOST_MEMBERS)).map(peer).collect(),
            members: Vec::new(),
            links,
            me,
            delayed: Arc::new(Semaphore::new(DELAYED_MAX)),
        }
    }

    pub(crate) fn send(&mut self, to: MemberId, message: &Message) {
        // Data goes to a single peer only in answer to a NACK.
        let route =
            if lane(message) == Lane::Bulk { Route::Retransmission } else { Route::Once(Lane::Control) };
        self.send_frame(to.0.into(), route, message, &frame(message));
    }

    /// Sends to all peers, starting with `first`.
    pub(crate) fn send_all(&mut self, message: &Message, first: MemberId) {
        let (frame, first) = (frame(message), self.members.partition_point(|member| *member < first));
        for index in (first..self.members.len()).chain(0..first) {
            self.send_frame(self.members[index].0.into(), Route::Once(lane(message)), message, &frame);
        }
    }

    /// Frames dropped because a queue was full, since the start.
    pub(crate) fn dropped(&self) -> u64 {
        self.peers.iter().map(|(peer, _)| peer.dropped.load(Ordering::Relaxed)).sum()
    }

    fn send_frame(&mut self, member: usize, route: Route, message: &Message, frame: &Bytes) {
        // A multicast lists this member too.
        let Some((peer, injector)) = self.peers.get_mut(member).filter(|_| member != self.me) else { return };
        if !injector.is_active() {
            return peer.send(route, frame.clone());
        }
        let mut copies = injector.copies(lane(message) == Lane::Bulk).peekable();
        if copies.peek().is_none() {
            peer.links.dropped(member, Payload::Message(frame), "simulated loss");
        }
        for delay in copies {
            if delay.is_zero() {
                peer.send(route, frame.clone());
                continue;
            }
            let Ok(permit) = Arc::clone(&self.delayed).try_acquire_owned() else { return };
            let (peer, frame) = (Arc::clone(peer), frame.clone());
            runtime::spawn(async move {
                tokio::time::sleep(delay).await;
                peer.send(route, frame);
                drop(permit);
            });
        }
    }
}

impl Peer {
    fn send(&self, route: Route, frame: Bytes) {
        let Route::Once(lane) = route else { return self.retransmit(frame) };
        if let Some(Err(_)) = self.links.post(self.member, lane, frame) {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn retransmit(&self, frame: Bytes) {
        let bytes = u32::try_from(frame.len()).unwrap_or(u32::MAX).min(RETRANSMIT_WINDOW_BYTES);
        let room = Arc::clone(&self.window).try_acquire_many_owned(bytes);
        let (Ok(permit), Some(node)) = (room, self.links.node(self.member)) else {
            return self.links.dropped(self.member, Payload::Message(&frame), "the link is busy or down");
        };
        let call = pb::Call { body: Some(pb::call::Body::Retransmission(frame)) };
        if let Ok(reply) = self.links.call(node, Lane::Bulk, call.encode_to_vec().into()) {
            runtime::spawn(async move { drop((reply.await, permit)) });
        }
    }
}

fn lane(message: &Message) -> Lane {
    match message.body {
        Body::Requests(_) | Body::Sequence { .. } | Body::Entries { .. } => Lane::Bulk,
        _ => Lane::Control,
    }
}

fn frame(message: &Message) -> Bytes {
    wire::encode(message).encode_to_vec().into()
}
