//! The interface of a group, as used by the gRPC service.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use agora_machine::{Malformed, Summary};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot, watch};

use crate::alarms::Alarms;
use crate::branches;
use crate::diagnostics::Diagnostics;
use crate::log_clock::{LogClock, ShopView};
use crate::machine::FrozenState;
use crate::markers::Markers;
use crate::membership::{Changed, Members, MembershipChange};
use crate::news::{News, NewsFollower};
use crate::peer::Notes;
use crate::retention::Retention;
use crate::runtime;
use crate::snapshot::Progress;
use crate::status::{GroupStatus, Protocol, Publisher};
use crate::trail::Trail;

/// Pending checksum requests. They run one at a time, because each scans the whole state on a blocking thread
/// that applying may need.
const CHECKSUMS: usize = 16;
/// No protobuf message starts with 0, so every cluster version commits this entry and then refuses it. It
/// spans several packets, to fail where an MTU is wrong.
static NO_OP: [u8; 4096] = [0; 4096];

/// Why a group did not answer. A refusal by the state machine is an answer, not a failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The command or query is malformed. It had no effect.
    #[error("{0}")]
    Malformed(String),
    /// A queue is full. The call had no effect, and may be retried.
    #[error("too many requests in flight; retry after {} ms", retry_after.as_millis())]
    Overloaded {
        /// The suggested delay before a retry.
        retry_after: Duration,
    },
    /// This node can't serve now. The call had no effect, and may be retried on another node.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The command may have been applied, or may still be. Retry it with the same idempotency key.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
}

impl Failure {
    /// [`Failure::Overloaded`] with the default delay.
    #[must_use]
    pub const fn overloaded() -> Failure {
        Failure::Overloaded { retry_after: Duration::from_millis(50) }
    }
}

/// A queued command and its response channel.
#[derive(Debug)]
pub struct Command {
    /// The encoded command, which has passed `StateMachine::check`.
    pub command: Bytes,
    /// Receives the state machine's response.
    pub answer: oneshot::Sender<Result<Bytes, Failure>>,
}

/// A queued linearizable query and its response channel.
#[derive(Debug)]
pub struct Query {
    /// The encoded query.
    pub query: Bytes,
    /// Receives the state machine's response.
    pub answer: oneshot::Sender<Result<Bytes, Failure>>,
}

/// The future response to a command or query. Dropping it may cancel the call.
#[must_use = "dropping it may cancel the call"]
pub struct Answer {
    answered: oneshot::Receiver<Result<Bytes, Failure>>,
    /// The failure to report if the group stops without responding.
    if_stopped: fn(String) -> Failure,
    /// Set for a client's command, whose response must wait while a marker is due.
    gate: Option<Arc<Gate>>,
    held: Option<BoxFuture<'static, Result<Bytes, Failure>>>,
}

struct Gate {
    markers: Markers,
    clock: LogClock,
}

impl Answer {
    fn new(answered: oneshot::Receiver<Result<Bytes, Failure>>, if_stopped: fn(String) -> Failure) -> Self {
        Answer { answered, if_stopped, gate: None, held: None }
    }

    fn failed(failure: Failure) -> Self {
        let (answer, answered) = oneshot::channel();
        // Cannot fail: the receiver is still in scope.
        let _ = answer.send(Err(failure));
        Answer::new(answered, Failure::Unavailable)
    }
}

impl std::fmt::Debug for Answer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Answer")
    }
}

impl Future for Answer {
    type Output = Result<Bytes, Failure>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(held) = &mut self.held {
            return held.poll_unpin(context);
        }
        let answered = ready!(self.answered.poll_unpin(context));
        let response = answered.unwrap_or_else(|_| Err((self.if_stopped)("this node is stopping".into())))?;
        let is_closed =
            |gate: &Arc<Gate>| gate.markers.is_due() && branches::are_supported(gate.clock.system());
        let Some(gate) = self.gate.take().filter(is_closed) else { return Poll::Ready(Ok(response)) };
        let held = gate.markers.until_committed().map(|is_committed| match is_committed {
            true => Ok(response),
            false => Err(Failure::OutcomeUnknown("this node has lost its quorum".into())),
        });
        self.held.insert(held.boxed()).poll_unpin(context)
    }
}

/// A protocol's way to change the members of its group.
pub trait Resize: Send + Sync {
    /// The committed list, unless the protocol publishes it in its status or knows none.
    fn members(&self) -> Option<Members> {
        None
    }
    fn submit(&self, change: MembershipChange) -> BoxFuture<'_, Changed>;
}

/// An entry of a member's own log, for an operator to look at.
#[derive(Clone, Debug)]
pub struct Logged {
    /// Raft's index, or the slot.
    pub index: u64,
    /// The term, or the epoch's counter.
    pub term: u64,
    /// Whether this member knows that it is committed.
    pub is_committed: bool,
    pub commands: Vec<Bytes>,
    pub changes_members: bool,
}

/// A protocol's way to show its log.
pub trait ReadLog: Send + Sync {
    /// Up to `count` consecutive entries from this index on, or else the last ones.
    fn read_log(&self, from: Option<u64>, count: u64) -> BoxFuture<'_, Result<Vec<Logged>, String>>;
}

/// The files of a member's state. `pace` is called between steps: it may sleep, or return false to cancel the work.
pub trait Stores: Send + Sync {
    /// An estimate of a snapshot's size, or 0 before the first. Blocks to renew it if the state may have grown from a
    /// size that `fits` to one that does not.
    fn snapshot_bytes(&self, fits: &dyn Fn(u64) -> bool) -> u64;
    /// Takes one step of a scrub. Blocks.
    fn scrub(&self, step: StoreStep, pace: &mut dyn FnMut() -> bool) -> Result<(), String>;
}

/// What a scrub does to the [`Stores`].
#[derive(Clone, Copy, Debug)]
pub enum StoreStep {
    /// Reads the history store, and marks the directory if it is corrupt.
    VerifyHistory,
    /// Verifies the state store, and rids it of erased data.
    ReplaceState,
    /// Rids a history table of the rows that were removed before the state was replaced.
    Erase(agora_machine::TableId),
}

type TakeSnapshot = Arc<dyn Fn() -> (u64, Arc<dyn FrozenState>) + Send + Sync>;

/// A group, as its service sees it. Cheap to clone.
#[derive(Clone)]
pub struct GroupHandle {
    check: fn(&[u8]) -> Result<(), Malformed>,
    commands: mpsc::Sender<Command>,
    queries: mpsc::Sender<Query>,
    status: Arc<dyn Fn() -> GroupStatus + Send + Sync>,
    checksum: Arc<dyn Fn(u64) -> (u64, u32) + Send + Sync>,
    stores: Option<Arc<dyn Stores>>,
    checksum_permits: Arc<Semaphore>,
    /// Held during a checksum computation.
    checksum_lock: Arc<Mutex<()>>,
    diagnostics: watch::Receiver<Diagnostics>,
    alarms: Alarms,
    retention: Retention,
    incoming: Progress,
    clock: LogClock,
    trail: Trail,
    /// `None` for a handle that no protocol serves.
    gate: Option<Arc<Gate>>,
    news: News,
    snapshot: Option<TakeSnapshot>,
    resize: Option<Arc<dyn Resize>>,
    log: Option<Arc<dyn ReadLog>>,
}

impl GroupHandle {
    /// Creates a handle over a driver's queues, whose capacities bound the waiting calls. `checksum`
    /// implements [`GroupHandle::checksum_at`], and runs on a blocking thread.
    pub fn new(
        check: fn(&[u8]) -> Result<(), Malformed>,
        commands: mpsc::Sender<Command>,
        queries: mpsc::Sender<Query>,
        status: Arc<dyn Fn() -> GroupStatus + Send + Sync>,
        checksum: Arc<dyn Fn(u64) -> (u64, u32) + Send + Sync>,
    ) -> Self {
        let (checksum_permits, checksum_lock) = (Arc::new(Semaphore::new(CHECKSUMS)), Arc::default());
        GroupHandle {
            check,
            commands,
            queries,
            status,
            checksum,
            stores: None,
            checksum_permits,
            checksum_lock,
            diagnostics: watch::Sender::default().subscribe(),
            alarms: Alarms::default(),
            retention: Retention::default(),
            incoming: Progress::default(),
            clock: LogClock::default(),
            trail: Trail::default(),
            gate: None,
            news: News::default(),
            snapshot: None,
            resize: None,
            log: None,
        }
    }

    pub(crate) fn with_state(
        self,
        clock: LogClock,
        news: News,
        snapshot: TakeSnapshot,
        diagnostics: watch::Receiver<Diagnostics>,
    ) -> Self {
        GroupHandle { clock, news, snapshot: Some(snapshot), diagnostics, ..self }
    }

    pub fn with_resize(self, resize: Arc<dyn Resize>) -> Self {
        GroupHandle { resize: Some(resize), ..self }
    }

    pub fn with_log(self, log: Arc<dyn ReadLog>) -> Self {
        GroupHandle { log: Some(log), ..self }
    }

    /// See [`ReadLog::read_log`].
    pub async fn read_log(&self, from: Option<u64>, count: u64) -> Result<Vec<Logged>, String> {
        self.log.as_ref().ok_or("it has not loaded its log")?.read_log(from, count).await
    }

    /// Shares the alarms, the retention, the progress of a snapshot and the trail with the protocol, which must then run
    /// [`GroupHandle::commit_markers`].
    pub fn with_controls(self, publisher: &Publisher) -> Self {
        let (retention, incoming) = (publisher.retention.clone(), publisher.snapshot.clone());
        let Notes { alarms, trail, markers, .. } = publisher.notes();
        let gate = Some(Arc::new(Gate { markers: markers.clone(), clock: self.clock() }));
        GroupHandle { alarms: alarms.clone(), trail: trail.clone(), gate, retention, incoming, ..self }
    }

    /// Begins a branch of the log whenever one is due, until it is dropped.
    pub async fn commit_markers(self) {
        if let Some(gate) = &self.gate {
            gate.markers.run(|| self.system(), |marker| self.execute_unchecked(marker)).await;
        }
    }

    /// While the member receives or installs a snapshot, a count of bytes that grows as it advances.
    pub fn snapshot_progress(&self) -> Option<u64> {
        self.incoming.bytes()
    }

    pub fn retention(&self) -> &Retention {
        &self.retention
    }

    /// Has the member purge its WAL up to this position, in the background and as far as it has applied. It first waits
    /// up to `patience` for members that lack those entries, and would then need a snapshot.
    pub fn purge_log(&self, upto: u64, patience: Duration) {
        self.retention.request_purge(upto, patience);
    }

    /// The latest member list that this node knows to be committed.
    pub fn members(&self) -> Members {
        match self.protocol_status().protocol {
            Some(Protocol::Raft { members, members_since, group, .. }) => {
                Members::new(group, members_since, members)
            }
            _ => self.resize.as_ref().and_then(|resize| resize.members()).unwrap_or_default(),
        }
    }

    /// Adds or removes a member, and retries transient failures for about ten seconds.
    pub async fn change_members(&self, change: MembershipChange) -> Changed {
        match &self.resize {
            Some(resize) => resize.submit(change).await,
            None => Changed::Refused("the members of this group are fixed".into()),
        }
    }

    pub(crate) fn with_stores(self, stores: Arc<dyn Stores>) -> Self {
        GroupHandle { stores: Some(stores), ..self }
    }

    pub fn stores(&self) -> Option<Arc<dyn Stores>> {
        self.stores.clone()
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

    /// What this node knows about its own copy.
    pub fn trail(&self) -> &Trail {
        &self.trail
    }

    pub fn is_stopped(&self) -> bool {
        self.commands.is_closed()
    }

    /// The system tables as this node has applied them, if the state machine has any.
    pub fn system(&self) -> Option<Summary> {
        self.clock.system()
    }

    /// Follows what those tables say about the shop.
    pub fn shop(&self) -> watch::Receiver<ShopView> {
        self.clock.shop.subscribe()
    }

    /// Follows what this node applies from now on.
    pub fn news(&self) -> NewsFollower {
        self.news.follow()
    }

    /// The last applied position and the state at it, in constant time. Blocks while a batch is applied.
    /// `None` for a handle made by [`GroupHandle::new`].
    pub fn snapshot(&self) -> Option<(u64, Arc<dyn FrozenState>)> {
        self.snapshot.as_ref().map(|take| take())
    }

    /// Replicates a control entry, which `check` refuses from clients.
    pub fn execute_unchecked(&self, command: Bytes) -> Answer {
        if agora_sabotage::refuses_writes() {
            return Answer::failed(Failure::overloaded());
        }
        let (answer, answered) = oneshot::channel();
        let taken = self.commands.try_send(Command { command, answer });
        taken.map_or_else(refused, |()| Answer::new(answered, Failure::OutcomeUnknown))
    }

    /// Submits a command at once. The future yields the state machine's response when the command is durable
    /// on a quorum and applied. Of the failures, only [`Failure::OutcomeUnknown`] may have taken effect.
    pub fn execute(&self, command: Bytes) -> Answer {
        match self.alarms.against_commands() {
            Some(why) => Answer::failed(Failure::Unavailable(why)),
            None => self.execute_despite_alarms(command),
        }
    }

    /// As [`GroupHandle::execute`], whatever alarm is raised.
    pub fn execute_despite_alarms(&self, command: Bytes) -> Answer {
        match (self.check)(&command) {
            Ok(()) => Answer { gate: self.gate.clone(), ..self.execute_unchecked(command) },
            Err(malformed) => Answer::failed(Failure::Malformed(malformed.0)),
        }
    }

    /// Answers a query from a state that includes every command acknowledged before this call. A query changes nothing, so after any
    /// [`Failure`] it may be repeated elsewhere.
    pub fn query(&self, query: Bytes) -> Answer {
        match self.alarms.against_queries() {
            Some(why) => Answer::failed(Failure::Unavailable(why)),
            None => self.query_unchecked(query),
        }
    }

    /// As [`GroupHandle::query`], whatever alarm is raised.
    pub fn query_unchecked(&self, query: Bytes) -> Answer {
        let (answer, answered) = oneshot::channel();
        let taken = self.queries.try_send(Query { query, answer });
        taken.map_or_else(refused, |()| Answer::new(answered, Failure::Unavailable))
    }

    pub fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    /// The latest published status, in which an alarm overrides the protocol's readiness.
    pub fn status(&self) -> GroupStatus {
        let mut status = self.protocol_status();
        status.not_ready_because = self.alarms.against_commands().or(status.not_ready_because);
        status
    }

    /// The same without the alarms.
    pub fn protocol_status(&self) -> GroupStatus {
        (self.status)()
    }

    /// The last applied position and the state's checksum there. Each call scans the whole state.
    ///
    /// # Errors
    /// Too many checksums are pending, or the node is stopping.
    pub async fn checksum(&self) -> Result<(u64, u32), Failure> {
        self.checksum_at(0).await
    }

    /// As [`GroupHandle::checksum`], but at `position`. Falls back to the current position if the node has
    /// passed it, or does not reach it within a few seconds.
    ///
    /// # Errors
    /// As [`GroupHandle::checksum`].
    pub async fn checksum_at(&self, position: u64) -> Result<(u64, u32), Failure> {
        let _permit = self.checksum_permits.try_acquire().map_err(|_| Failure::overloaded())?;
        let guard = Arc::clone(&self.checksum_lock).lock_owned().await;
        let checksum = Arc::clone(&self.checksum);
        let computed = runtime::blocking(move || {
            // The computation holds the lock, because it outlives a cancelled caller.
            let _guard = guard;
            checksum(position)
        })
        .await;
        computed.map_err(|_| Failure::Unavailable("this node is stopping".into()))
    }
}

fn refused<T>(error: mpsc::error::TrySendError<T>) -> Answer {
    Answer::failed(match error {
        mpsc::error::TrySendError::Full(_) => Failure::overloaded(),
        mpsc::error::TrySendError::Closed(_) => Failure::Unavailable("this node is stopping".into()),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures::FutureExt;
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_response_waits_for_a_marker_that_follows_the_latest_connection() {
        let ((commands, mut log), markers) = (mpsc::channel(8), Markers::default());
        let gate = Some(Arc::new(Gate { markers: markers.clone(), clock: LogClock::default() }));
        let (status, checksum) = (Arc::new(GroupStatus::default), Arc::new(|_| (0, 0)));
        let group = GroupHandle {
            gate,
            ..GroupHandle::new(|_| Ok(()), commands, mpsc::channel(1).0, status, checksum)
        };
        tokio::spawn(group.clone().commit_markers());
        let commit = |command: Command| command.answer.send(Ok(command.command)).unwrap();
        let (first_marker, mut write) = (log.recv().await.unwrap(), group.execute("write".into()));
        markers.note_connection();
        commit(first_marker);
        commit(log.recv().await.unwrap());
        let second_marker = log.recv().await.unwrap();
        assert!(agora_lineage::is_marker(&second_marker.command) && (&mut write).now_or_never().is_none());
        commit(second_marker);
        assert_eq!(write.await, Ok("write".into()));

        let write = group.execute("write".into());
        commit(log.recv().await.unwrap());
        markers.note_connection();
        assert!(matches!(write.await, Err(Failure::OutcomeUnknown(_))), "its marker is never committed");
    }

    #[tokio::test]
    async fn checksums_run_one_at_a_time_from_a_bounded_queue() {
        let is_computed = AtomicBool::new(false);
        let (release, released) = std::sync::mpsc::channel::<()>();
        let released = parking_lot::Mutex::new(released);
        let checksum = move |_| {
            assert!(!is_computed.swap(true, Ordering::SeqCst), "two at a time");
            // Until the other end is dropped.
            let _ = released.lock().recv();
            std::thread::sleep(Duration::from_millis(1));
            is_computed.store(false, Ordering::SeqCst);
            (7, 9)
        };
        let (commands, queries) = (mpsc::channel(1).0, mpsc::channel(1).0);
        let status = Arc::new(GroupStatus::default);
        let group = GroupHandle::new(|_| Ok(()), commands, queries, status, Arc::new(checksum));
        let mut asked = join_all((0..CHECKSUMS).map(|_| group.checksum()));
        assert_eq!((&mut asked).now_or_never(), None);
        assert_eq!(group.checksum().await, Err(Failure::overloaded()));
        drop(release);
        let results = asked.await;
        assert!(results.iter().all(|results| *results == Ok((7, 9))), "{results:?}");
    }
}
