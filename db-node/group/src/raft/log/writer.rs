//! The one thread that writes the log, and waits for the disk so that no async worker has to.
//!
//! What waits at the same time goes to disk as one batch with one fsync. Callers learn of the outcome when it is durable.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use agora_storage::{LogBatch, StorageError};
use openraft::storage::IOFlushed;
use parking_lot::{Mutex, RwLock};
use prost::Message;
use tokio::sync::oneshot;

use super::cache::LogCache;
use super::disk::LogDisk;
use super::health::DiskHealth;
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};
use crate::raft::wire;

/// Named values of the log.
pub(crate) const VOTE: &str = "vote";
pub(crate) const COMMITTED: &str = "committed";
pub(crate) const PURGED: &str = "purged-log-id";

/// After so long without a change the log says that its end is durable. To say so after each sync would slow down each write.
const IDLE: Duration = Duration::from_millis(100);

/// Says that a change is durable, or why it is not.
pub(crate) type Done = oneshot::Sender<Result<(), Arc<StorageError>>>;

/// A change to the log.
pub(crate) enum Change {
    /// Append entries, contiguous with what is there.
    Append { entries: Vec<Entry>, flushed: IOFlushed<TypeConfig> },
    /// Remove entries from an index on.
    Truncate { since: u64, done: Done },
    /// Wait for all earlier changes.
    Barrier(Done),
    /// Keep a vote.
    Vote { vote: Vote, done: Done },
    /// Keep how far is committed. Worth no fsync of its own: it only spares a restarted node the question.
    Committed(Option<LogId>),
}

impl std::fmt::Debug for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Change::Append { .. } => "Append",
            Change::Truncate { .. } => "Truncate",
            Change::Barrier(_) => "Barrier",
            Change::Vote { .. } => "Vote",
            Change::Committed(_) => "Committed",
        })
    }
}

/// The writing thread. The queue is bounded by the replication window on a follower, and on a leader by what commits until its disk
/// counts as stalled. When this is dropped, the thread writes what is queued and ends.
pub(crate) struct LogWriter {
    queue: Option<Box<Queue>>,
    /// How far is committed, until something else is queued: it is not worth waking the thread.
    committed: Mutex<Option<Change>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// Queues a change; gives it back if there is nobody who writes.
type Queue = dyn Fn(Change) -> Result<(), Change> + Send + Sync;

impl std::fmt::Debug for LogWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LogWriter")
    }
}

/// openraft counts entries from 0, the log's positions here from 1, so that there is one before the first.
pub(crate) fn position(index: u64) -> u64 {
    index + 1
}

impl LogWriter {
    pub(crate) fn spawn(
        log: Arc<dyn LogDisk>,
        cache: Arc<RwLock<LogCache>>,
        health: DiskHealth,
    ) -> std::io::Result<LogWriter> {
        #[cfg(test)]
        if let Some(queue) = crate::simulation::log_writer::spawn(&log, &cache, &health) {
            return Ok(LogWriter {
                queue: Some(queue),
                committed: Mutex::default(),
                thread: Mutex::new(None),
            });
        }
        let (changes, queue) = channel();
        let thread = std::thread::Builder::new()
            .name("log-writer".into())
            .spawn(move || run(&*log, &cache, &health, &queue))?;
        let queue = move |change| changes.send(change).map_err(|unsent| unsent.0);
        let thread = Mutex::new(Some(thread));
        Ok(LogWriter { queue: Some(Box::new(queue)), committed: Mutex::default(), thread })
    }

    /// Queues a change. If the thread is gone, the change's own channel is dropped with it, which tells its owner.
    pub(crate) fn send(&self, change: Change) {
        let mut committed = self.committed.lock();
        if matches!(change, Change::Committed(_)) {
            *committed = Some(change);
            return;
        }
        for change in committed.take().into_iter().chain([change]) {
            self.queue(change);
        }
    }

    fn queue(&self, change: Change) {
        if let Some(queue) = &self.queue
            && let Err(unsent) = queue(change)
        {
            tracing::error!(change = ?unsent, "the log writer has stopped");
        }
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        if let Some(committed) = self.committed.get_mut().take() {
            self.queue(committed);
        }
        self.queue = None;
        if let Some(thread) = self.thread.lock().take() {
            // A panic in there has been reported by the panic hook already.
            let _ = thread.join();
        }
    }
}

/// A panic becomes an error: openraft would wait forever for a callback that was dropped.
fn write_and_sync(log: &dyn LogDisk, batch: LogBatch) -> Result<(), Arc<StorageError>> {
    let written = catch_unwind(AssertUnwindSafe(|| log.write(batch).and_then(|()| log.sync())));
    let panicked = |_| {
        let source = std::io::Error::other("the log writer panicked");
        Err(StorageError::Io { directory: "of this node".into(), action: "write the log", source })
    };
    written.unwrap_or_else(panicked).map_err(Arc::new)
}

fn run(log: &dyn LogDisk, cache: &RwLock<LogCache>, health: &DiskHealth, queue: &Receiver<Change>) {
    let mut committed = None;
    let after_a_rest = |_| {
        log.vouch();
        queue.recv()
    };
    while let Ok(first) = queue.recv_timeout(IDLE).or_else(after_a_rest) {
        let mut next = Some(first);
        while let Some(first) = next.take() {
            let gathered;
            (gathered, next) = Gathered::of(first, || queue.try_recv().ok(), &mut committed);
            if let Some(gathered) = gathered {
                let (batch, waiting) = gathered.into_parts();
                let written = health.begin_write().and_then(|()| write_and_sync(log, batch));
                waiting.conclude(cache, health, written);
            }
        }
    }
    if let Some(committed) = committed.take()
        && health.begin_write().is_ok()
    {
        let written = log.write(LogBatch { meta: vec![(COMMITTED, Some(committed))], ..LogBatch::default() });
        if let Err(error) = written.and_then(|()| log.sync()) {
            tracing::error!(%error, "the final log write failed");
        }
    }
}

/// Changes that go to disk together.
#[derive(Default)]
pub(crate) struct Gathered {
    batch: LogBatch,
    waiting: Waiting,
}

/// Those who wait for a batch to be durable.
#[derive(Default)]
pub(crate) struct Waiting {
    flushed: Vec<IOFlushed<TypeConfig>>,
    done: Vec<Done>,
    written: Option<u64>,
}

impl Gathered {
    /// A change and those that wait behind it, if anybody waits for them; and the change that is for the next batch.
    pub(crate) fn of(
        first: Change,
        mut more: impl FnMut() -> Option<Change>,
        committed: &mut Option<Vec<u8>>,
    ) -> (Option<Gathered>, Option<Change>) {
        let mut gathered = Gathered::default();
        gathered.add(first, committed);
        // A truncation must not overtake the appends before it within one batch, so it begins a batch of its own.
        let next = loop {
            match more() {
                Some(truncate @ Change::Truncate { .. }) => break Some(truncate),
                Some(change) => gathered.add(change, committed),
                None => break None,
            }
        };
        let Waiting { flushed, done, written, .. } = &gathered.waiting;
        if flushed.is_empty() && done.is_empty() && written.is_none() {
            // Only how far is committed: that goes along with the next batch that somebody waits for.
            return (None, next);
        }
        if let Some(committed) = committed.take() {
            gathered.batch.meta.push((COMMITTED, Some(committed)));
        }
        (Some(gathered), next)
    }

    fn add(&mut self, change: Change, committed: &mut Option<Vec<u8>>) {
        let Gathered { batch, waiting } = self;
        match change {
            Change::Append { entries, flushed } => {
                batch.append.extend(
                    entries.iter().map(|entry| (position(entry.log_id.index), wire::encode_entry(entry))),
                );
                waiting.written = entries.last().map(|entry| entry.log_id.index).or(waiting.written);
                waiting.flushed.push(flushed);
            }
            Change::Truncate { since, done } => {
                batch.truncate_after = Some(since);
                waiting.done.push(done);
            }
            Change::Barrier(done) => waiting.done.push(done),
            Change::Vote { vote, done } => {
                batch.meta.push((VOTE, Some(wire::vote_to_pb(vote).encode_to_vec())));
                waiting.done.push(done);
            }
            Change::Committed(log_id) => {
                *committed = log_id.map(|log_id| wire::log_id_to_pb(log_id).encode_to_vec());
            }
        }
    }

    pub(crate) fn into_parts(self) -> (LogBatch, Waiting) {
        (self.batch, self.waiting)
    }
}

impl Waiting {
    /// Tells all what became of their changes.
    pub(crate) fn conclude(
        self,
        cache: &RwLock<LogCache>,
        health: &DiskHealth,
        outcome: Result<(), Arc<StorageError>>,
    ) {
        health.end_write(&outcome);
        if let (Ok(()), Some(written)) = (&outcome, self.written) {
            cache.write().written(written);
        }
        for flushed in self.flushed {
            flushed.io_completed(outcome.clone().map_err(std::io::Error::other));
        }
        for done in self.done {
            // Whoever no longer waits needs no answer.
            let _ = done.send(outcome.clone());
        }
    }
}

/// A named value of the log that is a message.
pub(crate) fn read_meta<T: Message + Default>(log: &dyn LogDisk, name: &str) -> Result<Option<T>, String> {
    let Some(bytes) = log.meta(name) else { return Ok(None) };
    T::decode(bytes.as_slice()).map(Some).map_err(|error| format!("the log's {name} can't be read: {error}"))
}

#[cfg(test)]
#[path = "writer_tests.rs"]
mod tests;
