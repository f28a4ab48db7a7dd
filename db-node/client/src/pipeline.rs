//! Calls in flight on one stream, matched with their replies by id.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use agora_proto::database::{Call, Failure, Reply, failure, reply};
use bytes::Bytes;
use foldhash::fast::FixedState;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

/// Capacity of the send queue. When it is full, callers wait: the connection's backpressure.
const QUEUE: usize = 1024;

/// Why an attempt failed. Only after `Lost` and `OutcomeUnknown` may it have taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failed {
    /// The stream was closed or its queue stayed full.
    NotSent,
    /// The stream broke with the call in flight.
    Lost,
    Malformed(String),
    Overloaded(Duration),
    Unavailable(String),
    OutcomeUnknown(String),
}

pub(crate) type Outcome = Result<Bytes, Failed>;

pub(crate) struct Pipeline {
    calls: mpsc::Sender<Call>,
    waiting: Mutex<Waiting>,
    pub(crate) liveness: Liveness,
}

struct Waiting {
    next_id: u64,
    replies: u64,
    /// None once the stream is closed.
    by_id: Option<HashMap<u64, oneshot::Sender<Outcome>, FixedState>>,
}

impl Pipeline {
    /// A pipeline and the receiver of its send queue.
    pub(crate) fn new() -> (Self, mpsc::Receiver<Call>) {
        let (calls, to_write) = mpsc::channel(QUEUE);
        // A trace pairs a call with its receipt by id, so the ids of different streams should differ.
        let next_id = rand::random_range(1..1 << 48);
        let waiting = Waiting { next_id, replies: 0, by_id: Some(HashMap::default()) };
        (Pipeline { calls, waiting: Mutex::new(waiting), liveness: Liveness::default() }, to_write)
    }

    /// Gives a call its id, and queues it. `record` sees it first. Cancelling this future sends nothing.
    ///
    /// # Errors
    /// The stream is closed, or its queue is still full at `until`.
    pub(crate) async fn send(
        self: Arc<Self>,
        call: Call,
        until: Instant,
        record: impl FnOnce(&Call),
    ) -> Result<Sent, Failed> {
        let permit = match self.calls.try_reserve() {
            Ok(permit) => permit,
            Err(_) => match Box::pin(timeout_at(until, self.calls.reserve())).await {
                Ok(Ok(permit)) => permit,
                Ok(Err(_)) | Err(_) => return Err(Failed::NotSent),
            },
        };
        let (answer, answered) = oneshot::channel();
        let Some(id) = self.register(answer) else { return Err(Failed::NotSent) };
        let call = Call { id, ..call };
        record(&call);
        permit.send(call);
        Ok(Sent { pipeline: self, id, answered })
    }

    /// Sends a call without a body, which a node rejects at once. Waits for that, or for the stream to close.
    pub(crate) async fn probe(&self) {
        let (answer, answered) = oneshot::channel();
        if let Some(id) = self.register(answer)
            && self.calls.send(Call { id, ..Call::default() }).await.is_ok()
        {
            drop(answered.await);
        }
    }

    /// How many replies have arrived.
    pub(crate) fn replies(&self) -> u64 {
        self.waiting.lock().replies
    }

    fn register(&self, answer: oneshot::Sender<Outcome>) -> Option<u64> {
        let mut waiting = self.waiting.lock();
        let id = waiting.next_id;
        waiting.by_id.as_mut()?.insert(id, answer);
        waiting.next_id += 1;
        Some(id)
    }

    /// Passes a reply to its caller, unless the call was cancelled.
    pub(crate) fn complete(&self, reply: Reply) {
        agora_runtime::recorder::calls::answered(reply.id);
        let mut waiting = self.waiting.lock();
        waiting.replies += 1;
        let answer = waiting.by_id.as_mut().and_then(|by_id| by_id.remove(&reply.id));
        drop(waiting);
        if let Some(answer) = answer {
            // The call may be cancelled concurrently.
            let _ = answer.send(outcome(reply));
        }
    }

    /// Fails all calls in flight and rejects new ones.
    pub(crate) fn close(&self) {
        let abandoned = self.waiting.lock().by_id.take();
        drop(abandoned);
    }
}

/// The future outcome of a sent call. Dropping it does not undo the call.
pub(crate) struct Sent {
    pipeline: Arc<Pipeline>,
    id: u64,
    answered: oneshot::Receiver<Outcome>,
}

impl Future for Sent {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        let answered = Pin::new(&mut self.answered).poll(context);
        answered.map(|answered| answered.unwrap_or(Err(Failed::Lost)))
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        if !self.answered.is_terminated()
            && let Some(by_id) = self.pipeline.waiting.lock().by_id.as_mut()
        {
            by_id.remove(&self.id);
        }
    }
}

fn outcome(reply: Reply) -> Outcome {
    match reply.body {
        Some(reply::Body::Response(response)) => Ok(response),
        Some(reply::Body::Failure(failure)) => Err(failed(failure)),
        None => Err(Failed::OutcomeUnknown("the node sent an empty reply".into())),
    }
}

fn failed(failure: Failure) -> Failed {
    match failure.kind() {
        failure::Kind::Malformed => Failed::Malformed(failure.detail),
        failure::Kind::Overloaded => Failed::Overloaded(Duration::from_millis(failure.retry_after_ms.into())),
        failure::Kind::Unavailable => Failed::Unavailable(failure.detail),
        // A kind from a later version is treated as the worst case.
        failure::Kind::OutcomeUnknown | failure::Kind::Unspecified => Failed::OutcomeUnknown(failure.detail),
    }
}

/// State shared between a stream's calls and its failure detector.
#[derive(Default)]
pub(crate) struct Liveness {
    /// Each overdue call holds a receiver.
    silent: watch::Sender<bool>,
    overdue: Notify,
    suspected: Notify,
}

impl Liveness {
    pub(crate) fn is_silent(&self) -> bool {
        *self.silent.borrow()
    }

    /// For an overdue call: requests probes, and waits until they find the node silent.
    pub(crate) async fn until_silent(&self) {
        let mut silent = self.silent.subscribe();
        self.overdue.notify_one();
        // Can't fail: `self` holds the sender.
        let _ = silent.wait_for(|silent| *silent).await;
    }

    /// For the detector: waits until some call is overdue.
    pub(crate) async fn until_overdue(&self) {
        while self.silent.receiver_count() == 0 {
            self.overdue.notified().await;
        }
    }

    /// Waits until the node is silent. Unlike [`Self::until_silent`], it causes no probes.
    pub(crate) async fn until_suspected(&self) {
        while !self.is_silent() {
            self.suspected.notified().await;
        }
    }

    /// Marks the node silent until the probe is answered.
    pub(crate) async fn suspect_during(&self, probe: impl Future<Output = ()>) {
        self.silent.send_replace(true);
        self.suspected.notify_one();
        probe.await;
        self.silent.send_replace(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query() -> Call {
        Call {
            body: Some(agora_proto::database::call::Body::Query(Bytes::from_static(b"?"))),
            ..Call::default()
        }
    }

    fn response(id: u64) -> Reply {
        Reply { id, body: Some(reply::Body::Response(Bytes::from(id.to_string()))) }
    }

    fn pipeline() -> (Arc<Pipeline>, mpsc::Receiver<Call>) {
        let (pipeline, to_write) = Pipeline::new();
        (Arc::new(pipeline), to_write)
    }

    async fn send(pipeline: &Arc<Pipeline>) -> Result<Sent, Failed> {
        Arc::clone(pipeline).send(query(), Instant::now() + Duration::from_secs(1), |_| ()).await
    }

    #[tokio::test]
    async fn replies_find_their_calls_in_any_order() {
        let (pipeline, mut to_write) = pipeline();
        let (one, two) = (send(&pipeline).await.unwrap(), send(&pipeline).await.unwrap());
        let (first, second) = (to_write.recv().await.unwrap(), to_write.recv().await.unwrap());
        pipeline.complete(response(second.id));
        pipeline.complete(response(first.id));
        assert_eq!([one.await.unwrap(), two.await.unwrap()], [first.id, second.id].map(|id| id.to_string()));
        assert!(pipeline.waiting.lock().by_id.as_ref().unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_call_on_a_broken_stream_is_lost_and_a_later_one_not_sent() {
        let (pipeline, _to_write) = pipeline();
        let sent = send(&pipeline).await.unwrap();
        pipeline.close();
        assert_eq!(sent.await, Err(Failed::Lost));
        assert_eq!(send(&pipeline).await.err(), Some(Failed::NotSent));
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_queue_blocks_a_call_until_its_deadline() {
        let (pipeline, mut to_write) = pipeline();
        for _ in 0..QUEUE {
            drop(send(&pipeline).await.unwrap());
        }
        assert_eq!(send(&pipeline).await.err(), Some(Failed::NotSent));
        assert!(tokio::join!(send(&pipeline), to_write.recv()).0.is_ok());
    }

    #[tokio::test]
    async fn a_cancelled_call_is_unregistered() {
        let (pipeline, _to_write) = pipeline();
        drop(send(&pipeline).await);
        assert!(pipeline.waiting.lock().by_id.as_ref().unwrap().is_empty());
        pipeline.complete(response(1));
    }
}
