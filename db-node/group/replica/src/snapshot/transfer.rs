//! Carries chunks across reconnects, several at a time.

use std::collections::VecDeque;
use std::time::Duration;

use agora_proto::snapshot::Capabilities;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, Shared};
use prost::Message;
use tokio::time::{Instant, sleep, timeout};

use crate::peer::{Lane, LinkError, Links, NodeId};

/// Both ends keep an interrupted transfer for this long.
pub const RESUME_WITHIN: Duration = Duration::from_secs(60);
const BACKOFF: Duration = Duration::from_millis(20);
pub(super) const WINDOW_CHUNKS_MAX: usize = 16;
/// The window grows while a round trip exceeds the fastest by less than this, and otherwise shrinks. So it fills a
/// long link, and does not queue seconds of data before a slow one.
const DELAY_TARGET: Duration = Duration::from_millis(100);

type Reply = Shared<BoxFuture<'static, Result<Bytes, LinkError>>>;

/// Encodes a reply in a transfer. Without the capability, the last release would keep only one request in flight.
pub fn encode_reply(reply: &impl Message) -> Bytes {
    let mut bytes = reply.encode_to_vec();
    bytes.extend(Capabilities { pipelined: true }.encode_to_vec());
    bytes.into()
}

/// Requests in flight to one peer, which gets them in order.
pub struct Window {
    links: Links,
    peer: NodeId,
    outage_max: Duration,
    /// A request without a reply waits to be sent again.
    in_flight: VecDeque<(Bytes, Option<(Instant, Reply)>)>,
    size: usize,
    fastest: Duration,
}

impl Window {
    /// A window of one request. See [`exchange`] for the arguments.
    pub fn new(links: Links, peer: NodeId, outage_max: Duration) -> Window {
        let (in_flight, fastest) = (VecDeque::new(), 2 * DELAY_TARGET);
        Window { links, peer, outage_max, in_flight, size: 1, fastest }
    }

    pub fn has_room(&self) -> bool {
        self.in_flight.len() < self.size
    }

    pub fn send(&mut self, request: Bytes) {
        // On a new connection, it would overtake a request that was lost with the old one.
        let is_in_order = self.in_flight.back().is_none_or(|(_, sent)| {
            sent.as_ref()
                .is_some_and(|(_, reply)| reply.clone().now_or_never().is_none_or(|reply| reply.is_ok()))
        });
        let sent =
            is_in_order.then(|| self.links.call(self.peer, Lane::Bulk, request.clone()).ok()).flatten();
        self.in_flight.push_back((request, sent.map(|reply| (Instant::now(), reply.boxed().shared()))));
    }

    /// The reply to the oldest request, if there is one.
    pub async fn reply(&mut self) -> Option<Result<Bytes, LinkError>> {
        let (request, sent) = self.in_flight.pop_front()?;
        if let Some((sent_at, reply)) = sent {
            match timeout(RESUME_WITHIN, reply).await {
                Ok(Err(LinkError::Down | LinkError::Broken)) => {}
                Ok(reply) => {
                    self.resize(sent_at.elapsed());
                    return Some(reply);
                }
                Err(_) => return Some(Err(LinkError::Broken)),
            }
        }
        self.size = 1;
        self.in_flight.iter_mut().for_each(|(_, sent)| *sent = None);
        Some(exchange(&self.links, self.peer, request, self.outage_max).await)
    }

    fn resize(&mut self, round_trip: Duration) {
        self.fastest = self.fastest.min(round_trip);
        let size = if round_trip - self.fastest < DELAY_TARGET { self.size + 1 } else { self.size - 1 };
        self.size = size.clamp(1, WINDOW_CHUNKS_MAX);
    }
}

/// Sends a request that carries or asks for a chunk, and repeats it after an outage of up to `outage_max`.
pub async fn exchange(
    links: &Links,
    peer: NodeId,
    request: Bytes,
    outage_max: Duration,
) -> Result<Bytes, LinkError> {
    let attempts = async {
        loop {
            timeout(outage_max, links.until_up(peer)).await.map_err(|_| LinkError::Down)?;
            match async { links.call(peer, Lane::Bulk, request.clone())?.await }.await {
                Err(LinkError::Down | LinkError::Broken) => sleep(BACKOFF).await,
                reply => return reply,
            }
        }
    };
    timeout(RESUME_WITHIN, attempts).await.map_err(|_| LinkError::Broken)?
}
