//! The retry state of one call: whether it may have taken effect, and the backoff before the next attempt.

use std::borrow::Cow;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::node::Node;
use crate::pipeline::{Failed, Sent};

/// Cap on the exponential backoff after an overload.
const OVERLOAD_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Why a call has no response. A refusal by the state machine is a response, not an error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The call is invalid. It had no effect, and a retry would fail too.
    #[error("the database does not understand this call: {0}")]
    Malformed(String),
    /// The nodes or this client have too many calls in flight. The call had no effect.
    #[error("overloaded; retry after {} ms", retry_after.as_millis())]
    Overloaded {
        /// The suggested delay before a retry.
        retry_after: Duration,
    },
    /// No node could serve the call before the deadline. It had no effect.
    #[error("the database is unavailable: {0}")]
    Unavailable(String),
    /// The command may have been applied, or may still be. Retry it with the same idempotency key.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Command,
    Query,
}

/// What a call does when the database is overloaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnOverload {
    /// Return the error, so that backpressure reaches the end client.
    FailFast,
    /// Back off and retry until the deadline.
    Retry,
}

/// Whether another node could take a call that an overloaded one rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fallback {
    OtherNode,
    /// No other node is healthy, or it would only forward the call to the same leader.
    None,
}

/// Attempts that timed out or were hedged. They stay in flight, since a retry would get the same response.
#[derive(Default)]
pub(crate) struct Late {
    in_flight: Mutex<Vec<Sent>>,
    /// How many turned out to have had no effect.
    refused: AtomicUsize,
}

impl Late {
    pub(crate) fn add(&self, attempt: Sent) {
        self.in_flight.lock().push(attempt);
    }

    /// Gives hedged attempts the rest of their timeout, so that a hedge never fails a call that they would
    /// have served. Relies on [`Late::response`] being polled first, by the same task.
    pub(crate) async fn settle(&self, attempts: &mut Attempts) {
        if let Some(until) = attempts.hedged_until {
            let drained = std::future::poll_fn(|_| {
                if self.in_flight.lock().is_empty() { Poll::Ready(()) } else { Poll::Pending }
            });
            let _ = timeout_at(until, drained).await;
        }
        attempts.in_doubt = attempts.in_doubt.saturating_sub(self.refused.swap(0, Ordering::Relaxed));
    }

    /// The first late response that `counts`. Pends forever without one: a failed attempt does not fail the
    /// call.
    ///
    /// [`Late::add`] wakes nobody, so this task must already have polled the added attempt.
    pub(crate) async fn response(&self, counts: impl Fn(&Bytes) -> bool) -> Bytes {
        std::future::poll_fn(|context| {
            let mut response = Poll::Pending;
            self.in_flight.lock().retain_mut(|attempt| match Pin::new(attempt).poll(context) {
                Poll::Ready(Ok(answered)) if counts(&answered) => {
                    response = Poll::Ready(answered);
                    false
                }
                Poll::Ready(Err(Failed::Lost | Failed::OutcomeUnknown(_))) => false,
                Poll::Ready(_) => {
                    self.refused.fetch_add(1, Ordering::Relaxed);
                    false
                }
                Poll::Pending => true,
            });
            response
        })
        .await
    }
}

pub(crate) struct Attempts {
    pub(crate) kind: Kind,
    pub(crate) on_overload: OnOverload,
    /// The id of the shop in which the call must stay, or 0 for any.
    pub(crate) shop: u64,
    pub(crate) deadline: Instant,
    /// Whether traces hide it.
    pub(crate) is_routine: bool,
    /// Attempts that may have taken effect.
    in_doubt: usize,
    /// When the last hedged attempt would have timed out.
    pub(crate) hedged_until: Option<Instant>,
    overloads: u32,
    failures: u32,
    pub(crate) just_failed: Option<usize>,
    /// Nodes that left the outcome unknown, usually by a timeout that a retry there would hit again.
    pub(crate) silent: Vec<usize>,
    /// The cause to report if no attempt succeeds.
    pub(crate) last: Cow<'static, str>,
    /// Allocated on first use.
    pauses: Option<Box<ExponentialBackoff>>,
}

impl Attempts {
    pub(crate) fn new(kind: Kind, on_overload: OnOverload, shop: u64, deadline: Instant) -> Self {
        Attempts {
            kind,
            on_overload,
            shop,
            deadline,
            is_routine: false,
            in_doubt: 0,
            hedged_until: None,
            overloads: 0,
            failures: 0,
            just_failed: None,
            silent: Vec::new(),
            last: "no node can be reached".into(),
            pauses: None,
        }
    }

    /// Handles an overloaded node. `Ok` means retry.
    ///
    /// A fail-fast call tries at most one other node. But if an earlier attempt may have taken effect,
    /// `Overloaded` would wrongly mean "not applied", so the call backs off and retries to learn the outcome.
    pub(crate) async fn overloaded(
        &mut self,
        index: usize,
        retry_after: Duration,
        fallback: Fallback,
    ) -> Result<(), CallError> {
        let in_doubt = self.is_in_doubt();
        self.overloads += 1;
        if self.on_overload == OnOverload::FailFast && !in_doubt {
            if self.overloads > 1 || fallback == Fallback::None {
                return Err(CallError::Overloaded { retry_after });
            }
            self.just_failed = Some(index);
            return Ok(());
        }
        let doubled = retry_after.saturating_mul(1 << (self.overloads - 1).min(10));
        let pause = doubled.min(OVERLOAD_BACKOFF_MAX.max(retry_after)).mul_f64(rand::random_range(0.75..1.5));
        let again_at = Instant::now() + pause;
        if again_at >= self.deadline {
            return Err(if in_doubt {
                CallError::OutcomeUnknown(format!("{}; then the database was overloaded", self.last))
            } else {
                CallError::Overloaded { retry_after }
            });
        }
        tokio::time::sleep_until(again_at).await;
        Ok(())
    }

    /// Records a failed attempt. Backs off once there have been as many failures as nodes.
    pub(crate) async fn failed(&mut self, index: usize, node: &Node, failed: Failed, nodes: usize) {
        let why = match failed {
            Failed::NotSent => format!("{} can't be reached", node.name),
            Failed::Unavailable(why) => format!("{}: {why}", node.name),
            Failed::Lost => {
                self.in_doubt += 1;
                format!("the connection to {} broke", node.name)
            }
            Failed::OutcomeUnknown(why) => {
                self.in_doubt += 1;
                self.silent.push(index);
                why
            }
            Failed::Malformed(why) => why,
            Failed::Overloaded(_) => "overloaded".into(),
        };
        tracing::debug!(node = node.name, why, "asking another node");
        self.last = why.into();
        self.just_failed = Some(index);
        self.failures += 1;
        if self.failures as usize >= nodes
            && let Some(pause) = self.pauses.get_or_insert_with(pauses).next()
        {
            tokio::time::sleep_until(self.deadline.min(Instant::now() + pause)).await;
        }
    }

    /// Whether an attempt may have changed something.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.kind == Kind::Command && self.in_doubt > 0
    }

    pub(crate) fn give_up(&self) -> CallError {
        if self.is_in_doubt() {
            CallError::OutcomeUnknown(self.last.to_string())
        } else {
            CallError::Unavailable(self.last.to_string())
        }
    }
}

fn pauses() -> Box<ExponentialBackoff> {
    let pauses = ExponentialBuilder::default()
        .with_min_delay(Duration::from_millis(10))
        .with_max_delay(Duration::from_millis(100))
        .with_jitter()
        .without_max_times();
    Box::new(pauses.build())
}
