//! One call on its way through its attempts: what is known of its fate, and how long to wait before the next.

use std::borrow::Cow;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::error::CallError;
use crate::node::Node;
use crate::pipeline::{Failed, Sent};

/// Pauses after "overloaded" double up to this.
const OVERLOAD_PAUSE_MOST: Duration = Duration::from_secs(1);

/// What a call is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Command,
    Query,
}

/// What a caller wants when the database has too much under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnOverload {
    /// To be told at once: somebody else waits for the answer, and decides.
    Tell,
    /// To have it waited out until the deadline.
    WaitOut,
}

/// Whether another node may have room for a call when one has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Elsewhere {
    /// One that is well.
    Somebody,
    /// None, or it would only pass the call on to the same leader.
    Nobody,
}

/// Attempts that have taken too long. Each of them may be answered yet, and a repeat would get the same answer.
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

    /// The first response to one of them that counts; waits for ever if none comes. That one failed says nothing of the call.
    ///
    /// Whoever adds an attempt has waited for it in the task that waits here.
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

/// One call on its way through its attempts.
pub(crate) struct Attempts {
    pub(crate) kind: Kind,
    pub(crate) on_overload: OnOverload,
    pub(crate) deadline: Instant,
    /// How many attempts left open whether the call took effect.
    in_doubt: usize,
    /// When the last attempt that was left early would have timed out.
    pub(crate) hedged_until: Option<Instant>,
    overloads: u32,
    failures: u32,
    pub(crate) just_failed: Option<usize>,
    /// The nodes that have left it open what became of the call: mostly they did not answer in time, and would take as long again.
    pub(crate) silent: Vec<usize>,
    /// What to tell if no attempt succeeds.
    last: Cow<'static, str>,
    /// Made when the first one is needed.
    pauses: Option<Box<ExponentialBackoff>>,
}

impl Attempts {
    pub(crate) fn new(kind: Kind, on_overload: OnOverload, deadline: Instant) -> Self {
        Attempts {
            kind,
            on_overload,
            deadline,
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

    /// Decides what becomes of a call that a node has no room for. Ok: it is to be sent again.
    ///
    /// A caller who wants to be told is told, after one more node was asked if `elsewhere` there is one. But while an earlier
    /// attempt may have taken effect there is nothing to tell, and only a repeat finds out: then it is waited out all the same.
    pub(crate) async fn overloaded(
        &mut self,
        index: usize,
        retry_after: Duration,
        elsewhere: Elsewhere,
    ) -> Result<(), CallError> {
        let in_doubt = self.is_in_doubt();
        self.overloads += 1;
        if self.on_overload == OnOverload::Tell && !in_doubt {
            if self.overloads > 1 || elsewhere == Elsewhere::Nobody {
                return Err(CallError::Overloaded { retry_after });
            }
            self.just_failed = Some(index);
            return Ok(());
        }
        let doubled = retry_after.saturating_mul(1 << (self.overloads - 1).min(10));
        let pause = doubled.min(OVERLOAD_PAUSE_MOST.max(retry_after)).mul_f64(rand::random_range(0.75..1.5));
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

    /// Notes what happened. Once every node has had its chance, each further attempt waits a little.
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
