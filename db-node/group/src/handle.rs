//! The face of a group: what the gRPC service in front of it may ask.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use agora_machine::{Malformed, Summary};
use bytes::Bytes;
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot, watch};

use crate::diagnostics::Diagnostics;
use crate::log_clock::LogClock;
use crate::machine::FrozenState;
use crate::runtime;
use crate::status::GroupStatus;

/// Checksums that may be asked for at a time. They are computed one after the other: each walks the whole state, on a
/// thread that applying may need.
const CHECKSUMS: usize = 16;
/// No protobuf message starts with 0, so every cluster version commits this entry and then refuses it. It
/// spans several packets, to fail where an MTU is wrong.
static NO_OP: [u8; 4096] = [0; 4096];

/// Why a group did not answer. A refusal by the state machine is an answer, not a failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The bytes are no command or query. Nothing happened.
    #[error("{0}")]
    Malformed(String),
    /// A bound was reached. Nothing happened; worth repeating after this time.
    #[error("too many requests in flight; retry after {} ms", retry_after.as_millis())]
    Overloaded {
        /// When to come back.
        retry_after: Duration,
    },
    /// This node can't serve now. Nothing happened; another node may.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The command may have happened, or may yet. Repeat it with the same idempotency key.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
}

impl Failure {
    /// A bound was reached; whoever comes back in a moment may have more luck.
    #[must_use]
    pub const fn overloaded() -> Failure {
        Failure::Overloaded { retry_after: Duration::from_millis(50) }
    }
}

/// A command on its way into a group, with the way back for its answer.
#[derive(Debug)]
pub struct Command {
    /// What is to be applied; it has passed `StateMachine::check`.
    pub command: Bytes,
    /// Where the state machine's response goes.
    pub answer: oneshot::Sender<Result<Bytes, Failure>>,
}

/// A linearizable query on its way into a group.
#[derive(Debug)]
pub struct Query {
    /// What is asked.
    pub query: Bytes,
    /// Where the answer goes.
    pub answer: oneshot::Sender<Result<Bytes, Failure>>,
}

/// The answer to a command or a query that is under way. Who drops it does without, and the call may not happen then.
#[derive(Debug)]
#[must_use = "the call may not happen if nobody waits for it"]
pub struct Answer {
    answered: oneshot::Receiver<Result<Bytes, Failure>>,
    /// What it means if the group ends without a word.
    if_stopped: fn(String) -> Failure,
}

impl Answer {
    fn of(
        taken: Result<(), Failure>,
        mut answered: oneshot::Receiver<Result<Bytes, Failure>>,
        if_stopped: fn(String) -> Failure,
    ) -> Self {
        if let Err(failure) = taken {
            let answer;
            (answer, answered) = oneshot::channel();
            // Its receiver is right here.
            let _ = answer.send(Err(failure));
        }
        Answer { answered, if_stopped }
    }
}

impl Future for Answer {
    type Output = Result<Bytes, Failure>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answered = Pin::new(&mut self.answered).poll(context);
        answered.map(|answered| {
            answered.unwrap_or_else(|_| Err((self.if_stopped)("this node is stopping".into())))
        })
    }
}

type TakeSnapshot = Arc<dyn Fn() -> (u64, Arc<dyn FrozenState>) + Send + Sync>;

/// A group, as its service sees it. Cheap to clone.
#[derive(Clone)]
pub struct GroupHandle {
    check: fn(&[u8]) -> Result<(), Malformed>,
    commands: mpsc::Sender<Command>,
    queries: mpsc::Sender<Query>,
    status: watch::Receiver<GroupStatus>,
    checksum: Arc<dyn Fn(u64) -> (u64, u32) + Send + Sync>,
    /// A place for each checksum that is asked for.
    checksum_places: Arc<Semaphore>,
    /// Held while one is computed.
    checksum_turn: Arc<Mutex<()>>,
    diagnostics: watch::Receiver<Diagnostics>,
    clock: LogClock,
    snapshot: Option<TakeSnapshot>,
}

impl GroupHandle {
    /// A handle over the queues that a group's driver reads. The queues' capacities are the bound on what waits.
    /// `checksum` computes, on a blocking thread, what [`GroupHandle::checksum_at`] returns.
    pub fn new(
        check: fn(&[u8]) -> Result<(), Malformed>,
        commands: mpsc::Sender<Command>,
        queries: mpsc::Sender<Query>,
        status: watch::Receiver<GroupStatus>,
        checksum: Arc<dyn Fn(u64) -> (u64, u32) + Send + Sync>,
    ) -> Self {
        let (checksum_places, checksum_turn) = (Arc::new(Semaphore::new(CHECKSUMS)), Arc::default());
        GroupHandle {
            check,
            commands,
            queries,
            status,
            checksum,
            checksum_places,
            checksum_turn,
            diagnostics: watch::Sender::default().subscribe(),
            clock: LogClock::default(),
            snapshot: None,
        }
    }

    pub(crate) fn with_state(self, clock: LogClock, snapshot: TakeSnapshot) -> Self {
        GroupHandle { clock, snapshot: Some(snapshot), ..self }
    }

    pub(crate) fn with_diagnostics(self, diagnostics: watch::Receiver<Diagnostics>) -> Self {
        GroupHandle { diagnostics, ..self }
    }

    /// The latest epochs or terms, and the links that are down.
    pub fn diagnostics(&self) -> Diagnostics {
        self.diagnostics.borrow().clone()
    }

    /// Replicates an entry that only advances log time. Any response shows that the group commits.
    pub fn execute_no_op(&self) -> Answer {
        self.execute_unchecked(Bytes::from_static(&NO_OP))
    }

    pub(crate) fn clock(&self) -> LogClock {
        self.clock.clone()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.commands.is_closed()
    }

    /// The system tables as this node has applied them, if the state machine has any.
    pub fn system(&self) -> Option<Summary> {
        self.clock.system()
    }

    /// The last applied position and the state at it, in constant time. Blocks while a batch is applied.
    /// `None` for a handle made by [`GroupHandle::new`].
    pub fn snapshot(&self) -> Option<(u64, Arc<dyn FrozenState>)> {
        self.snapshot.as_ref().map(|take| take())
    }

    /// Replicates a control entry, which `check` refuses from clients.
    pub(crate) fn execute_unchecked(&self, command: Bytes) -> Answer {
        let (answer, answered) = oneshot::channel();
        if agora_sabotage::refuses_writes() {
            return Answer::of(Err(Failure::overloaded()), answered, Failure::OutcomeUnknown);
        }
        let taken = self.commands.try_send(Command { command, answer }).map_err(refused);
        Answer::of(taken, answered, Failure::OutcomeUnknown)
    }

    /// Replicates a command from now on. The answer is the state machine's response, once the command is durable at a majority and
    /// applied here; or a [`Failure`], of which only `OutcomeUnknown` leaves open whether the command took effect.
    pub fn execute(&self, command: Bytes) -> Answer {
        match (self.check)(&command) {
            Ok(()) => self.execute_unchecked(command),
            Err(malformed) => Answer::of(
                Err(Failure::Malformed(malformed.0)),
                oneshot::channel().1,
                Failure::OutcomeUnknown,
            ),
        }
    }

    /// Answers a query from a state that includes every command acknowledged before this call. A query changes nothing, so after any
    /// [`Failure`] it may be repeated elsewhere.
    pub fn query(&self, query: Bytes) -> Answer {
        let (answer, answered) = oneshot::channel();
        let taken = self.queries.try_send(Query { query, answer }).map_err(refused);
        Answer::of(taken, answered, Failure::Unavailable)
    }

    /// What the node knows of its group just now.
    pub fn status(&self) -> GroupStatus {
        self.status.borrow().clone()
    }

    /// The last applied position and the checksum of the state at it. Takes time in proportion to the state, for each
    /// who asks.
    ///
    /// # Errors
    /// Too many ask, or the computation was cut off because the node stops.
    pub async fn checksum(&self) -> Result<(u64, u32), Failure> {
        self.checksum_at(0).await
    }

    /// The same at this position, if this node gets there within a few seconds and is not beyond it; otherwise where it is.
    ///
    /// # Errors
    /// As [`GroupHandle::checksum`].
    pub async fn checksum_at(&self, position: u64) -> Result<(u64, u32), Failure> {
        let _place = self.checksum_places.try_acquire().map_err(|_| Failure::overloaded())?;
        let turn = Arc::clone(&self.checksum_turn).lock_owned().await;
        let checksum = Arc::clone(&self.checksum);
        let computed = runtime::blocking(move || {
            // It ends with the computation, which goes on if nobody waits for it any more.
            let _turn = turn;
            checksum(position)
        })
        .await;
        computed.map_err(|_| Failure::Unavailable("this node is stopping".into()))
    }
}

fn refused<T>(error: mpsc::error::TrySendError<T>) -> Failure {
    match error {
        mpsc::error::TrySendError::Full(_) => Failure::overloaded(),
        mpsc::error::TrySendError::Closed(_) => Failure::Unavailable("this node is stopping".into()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures::FutureExt;
    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn one_checksum_is_computed_at_a_time_and_not_many_may_wait() {
        let is_computed = AtomicBool::new(false);
        let (all_have_asked, go_on) = std::sync::mpsc::channel::<()>();
        let go_on = parking_lot::Mutex::new(go_on);
        let checksum = move |_| {
            assert!(!is_computed.swap(true, Ordering::SeqCst), "two at a time");
            // Until the other end is dropped.
            let _ = go_on.lock().recv();
            std::thread::sleep(Duration::from_millis(1));
            is_computed.store(false, Ordering::SeqCst);
            (7, 9)
        };
        let (commands, queries) = (mpsc::channel(1).0, mpsc::channel(1).0);
        let status = watch::channel(GroupStatus::default()).1;
        let group = GroupHandle::new(|_| Ok(()), commands, queries, status, Arc::new(checksum));
        let mut asked = join_all((0..CHECKSUMS).map(|_| group.checksum()));
        assert_eq!((&mut asked).now_or_never(), None);
        assert_eq!(group.checksum().await, Err(Failure::overloaded()));
        drop(all_have_asked);
        let told = asked.await;
        assert!(told.iter().all(|told| *told == Ok((7, 9))), "{told:?}");
    }
}
