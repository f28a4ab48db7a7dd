//! Serves the streams that peers open: admits them, and hands their payloads to the protocol.

use std::sync::Arc;

use agora_net::HANDSHAKE_TIMEOUT;
use agora_proto::peer::packet::Body;
use agora_proto::peer::peer_server::{Peer, PeerServer};
use agora_proto::peer::{Hello, Packet};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::unconstrained;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::RoutesBuilder;
use tonic::{Request, Response, Status, Streaming};

use super::framing::{ECHO, PAYLOAD_BYTES_MAX, PROGRESS, Reassembler, VERSION, fragment_bytes, split};
use super::links::Links;
use super::log_throttle::LogThrottle;
use super::node_id::NodeId;
use super::tap::{Payload, Tap};
use crate::runtime;

/// Requests in flight on one stream. Beyond it, the stream is not read.
const IN_FLIGHT: usize = 512;
const QUEUED_REPLIES: usize = 256;

type Packets = BoxStream<'static, Result<Packet, Status>>;
type ReplyQueue = mpsc::Sender<Result<Packet, Status>>;

/// A protocol's handler of incoming payloads.
pub trait Handler: Send + Sync {
    /// Requests run concurrently, but are first polled in order.
    fn request(&self, from: NodeId, payload: Bytes) -> BoxFuture<'_, Result<Bytes, String>>;

    /// One-way messages are handled one at a time, which is their backpressure. An error closes the stream.
    fn message(&self, _from: NodeId, _payload: Bytes) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Err("a request without an id".into()) })
    }
}

/// The service that a member mounts for its peers. Cheap to clone.
#[derive(Clone)]
pub struct PeerService {
    links: Links,
    handler: Arc<dyn Handler>,
}

impl std::fmt::Debug for PeerService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PeerService of node {}", self.links.handshake().me)
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type LinkStream = Packets;

    async fn link(&self, request: Request<Streaming<Packet>>) -> Result<Response<Packets>, Status> {
        Ok(Response::new(self.accept(request.into_inner().boxed())))
    }
}

impl PeerService {
    pub fn new(links: Links, handler: impl Handler + 'static) -> PeerService {
        PeerService { links, handler: Arc::new(handler) }
    }

    /// Adds this service to a server's routes.
    pub fn add_to(&self, routes: &mut RoutesBuilder) {
        routes.add_service(self.server());
    }

    pub fn server(&self) -> PeerServer<PeerService> {
        PeerServer::new(self.clone()).max_decoding_message_size(PAYLOAD_BYTES_MAX)
    }

    /// Serves a stream until it ends or this node stops.
    pub fn accept(&self, packets: Packets) -> Packets {
        let ((replies, outgoing), service) = (mpsc::channel(QUEUED_REPLIES), self.clone());
        let fragments = ReceiverStream::new(outgoing).map_ok(|reply| stream::iter(split(reply).map(Ok)));
        runtime::spawn(self.links.stop().run_until_cancelled_owned(async move {
            let served = runtime::select! {
                served = service.serve(packets, &replies) => served,
                // A blocked handler must not keep the streams that peers have given up.
                () = replies.closed() => Ok(()),
            };
            if let Err(status) = served {
                // The dialer logs it once; this side would log every retry.
                tracing::debug!(%status, "a link from a peer ended");
                let _ = replies.send(Err(status)).await;
            }
        }));
        fragments.try_flatten().boxed()
    }

    async fn serve(&self, mut packets: Packets, replies: &ReplyQueue) -> Result<(), Status> {
        let first = timeout(HANDSHAKE_TIMEOUT, packets.try_next()).await.unwrap_or(Ok(None))?;
        let Some(Packet { id: VERSION, body: Some(Body::Hello(hello)) }) = first else {
            return Err(Status::failed_precondition(
                "the first packet must be a hello of this transport version",
            ));
        };
        let from = NodeId::from(hello.from);
        if !self.admits(hello, replies).await {
            return Ok(());
        }
        // A peer's acknowledgements can arrive here before this member has dialed it again.
        self.links.notes().markers.note_connection();
        let _incoming = self.links.incoming(from.member());
        let in_flight = Arc::new(Semaphore::new(IN_FLIGHT));
        let caller = Arc::new(Caller {
            tap: self.links.handshake().tap(from),
            handler: Arc::clone(&self.handler),
            replies: replies.clone(),
            log_throttle: Mutex::default(),
        });
        let (mut reassembler, mut unacknowledged) = (Reassembler::default(), 0);
        let messages = metrics::counter!("agora_peer_messages_total");
        while let Some(Packet { id, body }) = packets.try_next().await? {
            let part = match body {
                Some(Body::Hello(hello)) if hello.from == from.to_bits() => {
                    match self.admits(hello, replies).await {
                        true => continue,
                        false => break,
                    }
                }
                _ if self.links.notes().trail.shuns(from.member()) => break,
                Some(Body::Payload(part)) => part,
                _ => return Err(Status::invalid_argument("an unexpected packet")),
            };
            unacknowledged += part.len();
            if unacknowledged >= fragment_bytes() / 2 {
                unacknowledged = 0;
                // If the queue is full, its replies show progress as well.
                let _ = replies.try_send(Ok(PROGRESS));
            }
            let whole = reassembler.push(id, part).map_err(Status::invalid_argument)?;
            whole.iter().filter(|_| id != ECHO).for_each(|payload| caller.tap.received(id, payload));
            match (id, whole) {
                (_, None) => {}
                (0, Some(payload)) => {
                    messages.increment(1);
                    self.handler.message(from, payload).await.map_err(Status::invalid_argument)?
                }
                (ECHO, Some(payload)) if payload.len() <= fragment_bytes() => {
                    let _ = replies.send(Ok(Packet { id, body: Some(Body::Payload(payload)) })).await;
                }
                (_, Some(payload)) => {
                    // With its reply.
                    messages.increment(2);
                    let permit = Arc::clone(&in_flight).acquire_owned().await;
                    let mut respond =
                        Box::pin(Arc::clone(&caller).respond(id, payload).map(|()| drop(permit)));
                    if unconstrained(&mut respond).now_or_never().is_none() {
                        runtime::spawn(self.links.stop().run_until_cancelled_owned(respond));
                    }
                }
            }
        }
        Ok(())
    }

    async fn admits(&self, hello: Hello, replies: &ReplyQueue) -> bool {
        let reply = self.links.handshake().reply(hello);
        let is_admitted = reply.refused_because.is_empty();
        replies.send(Ok(Packet { id: VERSION, body: Some(Body::HelloReply(reply)) })).await.is_ok()
            && is_admitted
    }
}

/// An admitted peer on one stream.
struct Caller {
    tap: Tap,
    handler: Arc<dyn Handler>,
    replies: ReplyQueue,
    log_throttle: Mutex<LogThrottle>,
}

impl Caller {
    async fn respond(self: Arc<Self>, id: u64, payload: Bytes) {
        let kept = agora_runtime::recorder::is_on().then(|| payload.clone());
        let handled = self.handler.request(self.tap.peer, payload).await;
        if let (Some(request), Ok(reply)) = (&kept, &handled) {
            self.tap.sent(id, Payload::Reply { request, reply });
        }
        if let Err(why) = &handled
            && self.log_throttle.lock().allows(why)
        {
            tracing::warn!(peer = %self.tap.peer, why, "a peer's request failed");
        }
        // If this fails the link is broken, and the peer knows.
        let _ = self
            .replies
            .send(Ok(Packet { id, body: Some(handled.map_or_else(Body::Failed, Body::Payload)) }))
            .await;
    }
}
