//! An established link: a bounded send queue for each lane, and the requests in flight.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agora_proto::peer::Packet;
use agora_proto::peer::packet::Body;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use super::dial::{Lane, Packets};
use super::node_id::NodeId;
use super::tap::{Payload, Tap};

const QUEUE_PACKETS: usize = 4096;
const QUEUE_BYTES: usize = 32 << 20;
/// Older one-way messages are dropped: behind a slow link they would delay what the peer asks for by minutes.
const MESSAGE_TTL: Duration = Duration::from_secs(1);

/// Why there is no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// There is no connection, or its queue is full: the request was not sent.
    #[error("there is no connection to the peer")]
    Down,
    /// The connection broke: the request may have been executed.
    #[error("the connection to the peer broke")]
    Broken,
    /// The peer could not handle the request, or replied with something else.
    #[error("the peer failed: {0}")]
    Failed(String),
}

impl LinkError {
    pub fn unexpected_reply() -> LinkError {
        LinkError::Failed("it sent an unexpected reply".into())
    }
}

impl From<agora_machine::Malformed> for LinkError {
    fn from(malformed: agora_machine::Malformed) -> LinkError {
        LinkError::Failed(malformed.0)
    }
}

pub(super) struct SendQueue {
    packets: mpsc::Sender<(Packet, Instant, OwnedSemaphorePermit)>,
    bytes: Arc<Semaphore>,
}

impl SendQueue {
    pub(super) fn new() -> (SendQueue, Packets) {
        let (packets, queued) = mpsc::channel(QUEUE_PACKETS);
        let queue = SendQueue { packets, bytes: Arc::new(Semaphore::new(QUEUE_BYTES)) };
        let fresh = ReceiverStream::new(queued).filter_map(|(packet, queued_at, _)| {
            (packet.id != 0 || queued_at.elapsed() < MESSAGE_TTL).then_some(packet)
        });
        (queue, Box::pin(fresh))
    }

    /// `record` runs if there is room, and before the packet can leave.
    fn push(&self, id: u64, payload: Bytes, record: impl FnOnce(&Bytes)) -> Result<(), LinkError> {
        let bytes = u32::try_from(payload.len()).map_err(|_| LinkError::Down)?;
        let permit = Arc::clone(&self.bytes).try_acquire_many_owned(bytes).map_err(|_| LinkError::Down)?;
        let place = self.packets.try_reserve().map_err(|_| LinkError::Down)?;
        record(&payload);
        place.send((Packet { id, body: Some(Body::Payload(payload)) }, Instant::now(), permit));
        Ok(())
    }
}

type Replied = Result<Bytes, LinkError>;

#[derive(Default)]
struct InFlight {
    last_id: u64,
    by_id: BTreeMap<u64, oneshot::Sender<Replied>>,
}

/// Dropping it fails the requests in flight.
pub(super) struct Connection {
    pub(super) peer: NodeId,
    tap: Tap,
    control: SendQueue,
    bulk: SendQueue,
    in_flight: Arc<Mutex<InFlight>>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.in_flight.lock().by_id.clear();
    }
}

/// Forgets a request whose caller has stopped waiting.
struct Registration(Arc<Mutex<InFlight>>, u64);

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.lock().by_id.remove(&self.1);
    }
}

impl Connection {
    pub(super) fn new(tap: Tap, control: SendQueue, bulk: SendQueue) -> Connection {
        Connection { peer: tap.peer, tap, control, bulk, in_flight: Arc::default() }
    }

    fn queue(&self, lane: Lane) -> &SendQueue {
        if lane == Lane::Bulk { &self.bulk } else { &self.control }
    }

    pub(super) fn post(&self, lane: Lane, payload: Bytes) -> Result<(), LinkError> {
        self.queue(lane).push(0, payload, |payload| self.tap.sent(0, Payload::Message(payload)))
    }

    pub(super) fn call(
        &self,
        lane: Lane,
        payload: Bytes,
    ) -> Result<impl Future<Output = Replied> + use<>, LinkError> {
        let (reply, replied) = oneshot::channel();
        let mut in_flight = self.in_flight.lock();
        in_flight.last_id += 1;
        let id = in_flight.last_id;
        self.queue(lane).push(id, payload, |payload| self.tap.sent(id, Payload::Request(payload, lane)))?;
        in_flight.by_id.insert(id, reply);
        let registration = Registration(Arc::clone(&self.in_flight), id);
        Ok(async move {
            let _registration = registration;
            replied.await.unwrap_or(Err(LinkError::Broken))
        })
    }

    pub(super) fn complete(&self, id: u64, reply: Replied) {
        if let Ok(reply) = &reply {
            self.tap.received(id, reply);
        }
        if let Some(caller) = self.in_flight.lock().by_id.remove(&id) {
            // The caller may just have given up.
            let _ = caller.send(reply);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_does_not_wait_behind_stale_messages() {
        let (queue, mut packets) = SendQueue::new();
        [0, 0, 7].into_iter().for_each(|id| queue.push(id, Bytes::new(), |_| ()).unwrap());
        tokio::time::advance(MESSAGE_TTL).await;
        assert_eq!(packets.next().await.unwrap().id, 7);
    }

    #[tokio::test(start_paused = true)]
    async fn a_queue_is_bounded_in_packets_and_in_bytes() {
        for (bytes, fit) in [(1, QUEUE_PACKETS), (QUEUE_BYTES / 4, 4)] {
            let ((queue, mut packets), payload) = (SendQueue::new(), Bytes::from(vec![0; bytes]));
            let fill = || (0..).take_while(|_| queue.push(0, payload.clone(), |_| ()).is_ok()).count();
            assert_eq!(fill(), fit);
            packets.next().await;
            assert_eq!(fill(), 1);
        }
    }

    #[tokio::test]
    async fn replies_are_matched_by_id_and_a_closed_connection_fails_the_rest() {
        let ((control, _control), (bulk, _bulk)) = (SendQueue::new(), SendQueue::new());
        let tap = Tap { me: NodeId::default(), peer: NodeId::default(), describe: |_| None };
        let connection = Connection::new(tap, control, bulk);
        let [first, second] =
            [Lane::Bulk, Lane::Control].map(|lane| connection.call(lane, Bytes::new()).unwrap());
        connection.complete(2, Ok("two".into()));
        drop(connection);
        assert_eq!((first.await, second.await), (Err(LinkError::Broken), Ok("two".into())));
    }
}
