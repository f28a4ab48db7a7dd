//! One stream of calls, as the stream of their replies.
//!
//! All of it runs in the task that writes the replies, so that the replies that are ready together leave in one write, and a
//! client that does not read its replies is not read from either.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use agora_group::{Answer, Failure};
use agora_proto::database::{Call, Reply, call};
use agora_proto::limits::COMMAND_BYTES;
use agora_telemetry::Span;
use bytes::Bytes;
use futures::future::{BoxFuture, Either};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, Stream, StreamExt};
use tokio_util::sync::WaitForCancellationFutureOwned;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tonic::{Status, Streaming};

use super::Shared;
use super::gate::Pass;
use super::meter::Measurement;
use super::replies::reply;
use super::room::Place;

/// Calls that are read before replies are looked after again.
const READ_AT_ONCE: usize = 128;

/// The replies to the calls of one stream. Ends when the calls have ended, or the node stops, and all are answered.
pub struct Pipeline {
    shared: Arc<Shared>,
    incoming: Incoming,
    under_way: FuturesUnordered<UnderWay>,
    /// Replies that needed no waiting. At most as many as are read at once.
    ready: VecDeque<Reply>,
    stop: Pin<Box<WaitForCancellationFutureOwned>>,
    /// The node stops: what comes now is refused, until all that was under way is answered.
    stops: bool,
    _tracked: TaskTrackerToken,
}

enum Incoming {
    Open(Box<Streaming<Call>>),
    /// No more calls; whatever is wrong is told once those under way are answered.
    Ended(Result<(), Status>),
}

impl Pipeline {
    pub(super) fn new(shared: Arc<Shared>, calls: Streaming<Call>) -> Self {
        Pipeline {
            incoming: Incoming::Open(Box::new(calls)),
            under_way: FuturesUnordered::new(),
            ready: VecDeque::new(),
            stop: Box::pin(shared.stop.clone().cancelled_owned()),
            stops: false,
            _tracked: shared.streams.token(),
            shared,
        }
    }

    /// Reads the calls that have arrived, up to a bound. Ready: it read some, or the calls ended just now.
    fn poll_calls(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Incoming::Open(calls) = &mut self.incoming else { return Poll::Pending };
        if !self.stops && self.stop.poll_unpin(cx).is_ready() {
            self.stops = true;
            return Poll::Ready(());
        }
        for read in 0..READ_AT_ONCE {
            let ended = match calls.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(call))) if self.stops => {
                    let stopping = Failure::Unavailable("this node is stopping".into());
                    self.ready.push_back(reply(call.id, Err(stopping)));
                    continue;
                }
                Poll::Ready(Some(Ok(call))) => {
                    let free = self.shared.stream_calls_max.saturating_sub(self.under_way.len());
                    let id = call.id;
                    match take(&self.shared, call, free) {
                        Ok(call) => self.under_way.push(call),
                        Err(failure) => self.ready.push_back(reply(id, Err(failure))),
                    }
                    continue;
                }
                Poll::Ready(Some(Err(status))) => Err(status),
                Poll::Ready(None) => Ok(()),
                Poll::Pending if read > 0 => return Poll::Ready(()),
                Poll::Pending => return Poll::Pending,
            };
            if let Err(status) = &ended {
                tracing::debug!(%status, "a stream of calls broke");
            }
            self.incoming = Incoming::Ended(ended);
            break;
        }
        Poll::Ready(())
    }
}

impl Stream for Pipeline {
    type Item = Result<Reply, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            if let Some(reply) = this.ready.pop_front() {
                return Poll::Ready(Some(Ok(reply)));
            }
            if let Poll::Ready(Some((id, measurement, outcome))) = this.under_way.poll_next_unpin(cx) {
                this.shared.meter.record(&measurement, &outcome);
                return Poll::Ready(Some(Ok(reply(id, outcome))));
            }
            if this.stops && this.under_way.is_empty() {
                return Poll::Ready(None);
            }
            if this.poll_calls(cx).is_ready() {
                continue;
            }
            return match &mut this.incoming {
                Incoming::Ended(how) if this.under_way.is_empty() => {
                    Poll::Ready(std::mem::replace(how, Ok(())).err().map(Err))
                }
                _ => Poll::Pending,
            };
        }
    }
}

/// A call that the group has been given.
struct UnderWay {
    id: u64,
    /// Right: a command that a hold delays.
    answer: Either<Answer, BoxFuture<'static, Result<Bytes, Failure>>>,
    measurement: Measurement,
    _pass: Option<Pass>,
    _place: Place,
}

impl Future for UnderWay {
    type Output = (u64, Measurement, Result<Bytes, Failure>);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.answer.poll_unpin(cx).map(|outcome| (self.id, std::mem::take(&mut self.measurement), outcome))
    }
}

/// Starts a call; or tells why not, when it is malformed or a bound is reached.
fn take(shared: &Arc<Shared>, call: Call, free: usize) -> Result<UnderWay, Failure> {
    let (is_command, mut bytes) = match call.body {
        Some(call::Body::Command(command)) => (true, command),
        Some(call::Body::Query(query)) => (false, query),
        None => return Err(Failure::Malformed("a call without a command or a query".into())),
    };
    let name = || if is_command { "commit" } else { "read" }.to_owned();
    let span = agora_proto::traceparent::strip(&mut bytes).map(|parent| Span::server(name, Some(&parent)));
    let measurement = Measurement { received: is_command.then(Instant::now), span: span.unwrap_or_default() };
    if bytes.len() > COMMAND_BYTES {
        return Err(Failure::Malformed(format!("{} bytes, but the limit is {COMMAND_BYTES}", bytes.len())));
    }
    let place = if free > 0 { shared.room.place(bytes.len()) } else { None };
    let Some(place) = place else {
        shared.meter.record(&measurement, &Err(Failure::overloaded()));
        return Err(Failure::overloaded());
    };
    let (answer, pass) = if !is_command {
        (Either::Left(shared.group.query(bytes)), None)
    } else if let Some(pass) = shared.gate.try_pass() {
        (Either::Left(shared.group.execute(bytes)), Some(pass))
    } else {
        (Either::Right(execute_after_hold(Arc::clone(shared), bytes).boxed()), None)
    };
    Ok(UnderWay { id: call.id, answer, measurement, _pass: pass, _place: place })
}

async fn execute_after_hold(shared: Arc<Shared>, command: Bytes) -> Result<Bytes, Failure> {
    let _pass = shared.gate.pass().await;
    shared.group.execute(command).await
}
