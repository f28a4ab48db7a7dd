//! Turns a stream of calls into the stream of their replies.
//!
//! Everything runs in the task that writes the replies. So replies that are ready together share one write,
//! and a client that stops reading gets backpressure.

use std::collections::VecDeque;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use agora_customer::CustomerDb;
use agora_group::{Answer, Failure};
use agora_ledger::Ledger;
use agora_machine::{Sender, StateMachine};
use agora_net::{Caller, CertRole};
use agora_product::ProductDb;
use agora_proto::database::{self, Call, Reply, call, failure};
use agora_proto::limits::COMMAND_BYTES;
use agora_proto::shop::Wanted;
use agora_proto::v1::{customer, product};
use agora_proto::{CallMessage, ledger, unknown_call_response};
use agora_runtime::recorder::calls::{Serving, database_label};
use agora_runtime::telemetry::Span;
use bytes::Bytes;
use futures::future::{BoxFuture, Either, select};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, Stream, StreamExt};
use tokio_util::task::task_tracker::TaskTrackerToken;
use tonic::{Status, Streaming};

use super::Shared;
use super::admission::Permit;
use super::gate::Pass;
use super::meter::Measurement;
use crate::operator_log::Logged;

/// The most calls read before polling for replies again.
const READ_BATCH: usize = 128;

/// The replies of one stream. Ends once the input has ended, the node is stopping or the description of its shop
/// is outdated, and every call is answered.
pub struct Pipeline {
    shared: Arc<Shared>,
    caller: Caller,
    wanted: Wanted,
    incoming: Incoming,
    in_flight: FuturesUnordered<InFlight>,
    /// Immediate rejections, at most `READ_BATCH`.
    ready: VecDeque<Reply>,
    stop: BoxFuture<'static, &'static str>,
    /// Why new calls are rejected while those in flight finish.
    draining: Option<&'static str>,
    _tracked: TaskTrackerToken,
}

enum Incoming {
    Open(Box<Streaming<Call>>),
    /// The input has ended. An error is reported after the calls in flight are answered.
    Ended(Result<(), Status>),
}

impl Pipeline {
    pub(super) fn new(shared: Arc<Shared>, caller: Caller, wanted: Wanted, calls: Streaming<Call>) -> Self {
        let mut stop = shared.stop.clone().cancelled_owned().map(|()| "this node is stopping").boxed();
        if let (Some(guard), Wanted::Shop(_)) = (&shared.guard, wanted) {
            let changed = guard.changed().map(|()| "its place in the shop has changed").boxed();
            stop = select(stop, changed).map(|first| first.factor_first().0).boxed();
        }
        Pipeline {
            caller,
            wanted,
            incoming: Incoming::Open(Box::new(calls)),
            in_flight: FuturesUnordered::new(),
            ready: VecDeque::new(),
            stop,
            draining: None,
            _tracked: shared.streams.token(),
            shared,
        }
    }

    /// Reads a batch of calls. Ready if it made progress.
    fn poll_calls(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Incoming::Open(calls) = &mut self.incoming else { return Poll::Pending };
        if self.draining.is_none()
            && let Poll::Ready(why) = self.stop.poll_unpin(cx)
        {
            self.draining = Some(why);
            return Poll::Ready(());
        }
        for read in 0..READ_BATCH {
            let ended = match calls.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(call))) => {
                    let (id, database) = (call.id, self.shared.options.database);
                    let serving = Serving::begin(|| Some((Some(id), database_label(database, &call)?)));
                    let free = self.shared.stream_calls_max.saturating_sub(self.in_flight.len());
                    let started = match self.draining {
                        Some(why) => Err(Failure::Unavailable(why.into())),
                        None => start_call(&self.shared, &self.caller, self.wanted, call, free),
                    };
                    match started {
                        Ok(Some(call)) => self.in_flight.push(InFlight { serving, ..call }),
                        Ok(None) => self.ready.push_back(reply(id, serving, Ok(unknown_call_response()))),
                        Err(failure) => self.ready.push_back(reply(id, serving, Err(failure))),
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
            if let Poll::Ready(Some((id, serving, measurement, outcome))) = this.in_flight.poll_next_unpin(cx)
            {
                this.shared.meter.record(&measurement, &outcome);
                return Poll::Ready(Some(Ok(reply(id, serving, outcome))));
            }
            if this.draining.is_some() && this.in_flight.is_empty() {
                return Poll::Ready(None);
            }
            if this.poll_calls(cx).is_ready() {
                continue;
            }
            return match &mut this.incoming {
                Incoming::Ended(how) if this.in_flight.is_empty() => {
                    Poll::Ready(std::mem::replace(how, Ok(())).err().map(Err))
                }
                _ => Poll::Pending,
            };
        }
    }
}

/// A call submitted to the group.
struct InFlight {
    id: u64,
    /// `Right` is a call that may have to wait.
    answer: Either<Answer, BoxFuture<'static, Result<Bytes, Failure>>>,
    measurement: Measurement,
    serving: Serving,
    _pass: Option<Pass>,
    _permit: Permit,
}

impl Future for InFlight {
    type Output = (u64, Serving, Measurement, Result<Bytes, Failure>);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.answer
            .poll_unpin(cx)
            .map(|outcome| (self.id, take(&mut self.serving), take(&mut self.measurement), outcome))
    }
}

/// Starts a call, unless it is malformed or forbidden, or exceeds a limit. `None` if this build does not know it.
fn start_call(
    shared: &Arc<Shared>,
    caller: &Caller,
    wanted: Wanted,
    call: Call,
    free: usize,
) -> Result<Option<InFlight>, Failure> {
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
    type Ask<T> = fn(&[u8]) -> T;
    let (is_unknown, sender): (Ask<bool>, Ask<Sender>) = match (shared.options.database, is_command) {
        ("customer", true) => (customer::Command::is_unknown_call, CustomerDb::command_sender),
        ("customer", false) => (customer::Query::is_unknown_call, CustomerDb::query_sender),
        ("product", true) => (product::Command::is_unknown_call, ProductDb::command_sender),
        ("product", false) => (product::Query::is_unknown_call, ProductDb::query_sender),
        (_, true) => (ledger::Command::is_unknown_call, Ledger::command_sender),
        (_, false) => (ledger::Query::is_unknown_call, Ledger::query_sender),
    };
    if is_unknown(&bytes) {
        shared.meter.record(&measurement, &Err(Failure::Malformed("an unknown call".into())));
        return Ok(None);
    }
    let is_operators = sender(&bytes) == Sender::Operator;
    if is_operators {
        caller.require(&[CertRole::Admin]).map_err(Failure::Malformed)?;
    }
    let permit = if free > 0 { shared.admission.try_admit(bytes.len()) } else { None };
    let Some(permit) = permit else {
        shared.meter.record(&measurement, &Err(Failure::overloaded()));
        return Err(Failure::overloaded());
    };
    let is_admitted =
        shared.guard.as_ref().is_none_or(|guard| guard.check(wanted).is_ok() && !guard.is_rebuild(wanted));
    let (answer, pass) = if !is_command && is_admitted {
        (Either::Left(shared.group.query(bytes)), None)
    } else if !is_command {
        (Either::Right(query_later(Arc::clone(shared), wanted, bytes).boxed()), None)
    } else if is_operators {
        let logged = Logged::command(caller.clone(), shared.options.database, &bytes);
        let answer = execute_later(Arc::clone(shared), wanted, bytes);
        (Either::Right(answer.inspect(|answer| logged.answered(answer)).boxed()), None)
    } else if is_admitted && let Some(pass) = shared.gate.try_pass() {
        (Either::Left(shared.group.execute(bytes)), Some(pass))
    } else {
        (Either::Right(execute_later(Arc::clone(shared), wanted, bytes).boxed()), None)
    };
    Ok(Some(InFlight {
        id: call.id,
        answer,
        measurement,
        serving: Serving::default(),
        _pass: pass,
        _permit: permit,
    }))
}

async fn query_later(shared: Arc<Shared>, wanted: Wanted, query: Bytes) -> Result<Bytes, Failure> {
    match &shared.guard {
        Some(guard) => guard.query(wanted, query).await,
        None => shared.group.query(query).await,
    }
}

async fn execute_later(shared: Arc<Shared>, wanted: Wanted, command: Bytes) -> Result<Bytes, Failure> {
    shared.admit(wanted).await?;
    let _pass = shared.gate.pass().await;
    if shared.guard.as_ref().is_some_and(|guard| guard.is_rebuild(wanted)) {
        return shared.group.execute_despite_alarms(command).await;
    }
    shared.group.execute(command).await
}

fn reply(id: u64, serving: Serving, outcome: Result<Bytes, Failure>) -> Reply {
    // A failure's text could quote the call.
    serving.respond(match &outcome {
        Ok(_) => "done",
        Err(Failure::Malformed(_)) => "malformed",
        Err(Failure::Overloaded { .. }) => "overloaded",
        Err(Failure::Unavailable(_)) => "unavailable",
        Err(Failure::OutcomeUnknown(_)) => "outcome unknown",
    });
    let body = match outcome {
        Ok(response) => database::reply::Body::Response(response),
        Err(failure) => database::reply::Body::Failure(to_proto(failure)),
    };
    Reply { id, body: Some(body) }
}

fn to_proto(failure: Failure) -> database::Failure {
    let (kind, detail, retry_after) = match failure {
        Failure::Malformed(why) => (failure::Kind::Malformed, why, Duration::ZERO),
        Failure::Overloaded { retry_after } => (failure::Kind::Overloaded, String::new(), retry_after),
        Failure::Unavailable(why) => (failure::Kind::Unavailable, why, Duration::ZERO),
        Failure::OutcomeUnknown(why) => (failure::Kind::OutcomeUnknown, why, Duration::ZERO),
    };
    let retry_after_ms = u32::try_from(retry_after.as_millis()).unwrap_or(u32::MAX);
    database::Failure { kind: kind.into(), detail, retry_after_ms }
}
