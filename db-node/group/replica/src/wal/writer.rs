//! The thread that writes the WAL: all queued writes share one fsync.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use agora_runtime::recorder::{Class, Label, entries, label};
use agora_storage::{LogBatch, StorageError};

use super::batch::{Batch, Outcome, Queue, Write};
use super::disk::LogDisk;
use super::health::DiskHealth;
use crate::runtime::Thread;

/// After this long without a write, the log records that its end is durable. Doing so after each fsync would slow every write.
const IDLE: Duration = Duration::from_millis(100);
/// Metadata that no step of either protocol waits for.
const BOOKKEEPING: [&str; 5] = ["lineage", "commit", "committed", "base", "purged-log-id"];

/// Callers bound their writes in flight. Dropping it blocks until the queue is written.
pub struct Writer {
    queue: Queue,
    _thread: Option<Thread>,
    health: DiskHealth,
}

impl std::fmt::Debug for Writer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Writer")
    }
}

impl Writer {
    pub fn spawn(log: Arc<dyn LogDisk>) -> std::io::Result<Writer> {
        let health = DiskHealth::default();
        if let Some(queue) = log.simulated_writer(&health) {
            return Ok(Writer { queue, _thread: None, health });
        }
        let ((writes, queued), observed) = (channel(), health.clone());
        let thread = Thread::spawn("log-writer", move || run(&*log, &observed, &queued))?;
        let queue = move |write: Box<dyn Write>| {
            if let Err(unsent) = writes.send(write) {
                unsent.0.complete(Err(panicked().into()));
            }
        };
        Ok(Writer { queue: Box::new(queue), _thread: Some(thread), health })
    }

    pub fn submit(&self, write: impl Write + 'static) {
        (self.queue)(Box::new(write));
    }

    pub fn health(&self) -> &DiskHealth {
        &self.health
    }
}

fn run(log: &dyn LogDisk, health: &DiskHealth, queued: &Receiver<Box<dyn Write>>) {
    let when_idle = |_| {
        log.vouch();
        queued.recv()
    };
    while let Ok(first) = queued.recv_timeout(IDLE).or_else(when_idle) {
        let (batch, writes) = Batch::gather(first, || queued.try_recv().ok());
        let outcome = health.begin_write().and_then(|()| write_and_sync(log, batch));
        health.end_write(&outcome);
        writes.into_iter().for_each(|write| write.complete(outcome.clone()));
    }
}

/// A panic becomes an error, or the callers would wait forever.
fn write_and_sync(log: &dyn LogDisk, batch: LogBatch) -> Outcome {
    let traced = agora_runtime::recorder::is_on().then(|| (Instant::now(), describe(&batch)));
    let written = catch_unwind(AssertUnwindSafe(|| log.write(batch).and_then(|()| log.sync())));
    written.unwrap_or_else(|_| Err(panicked()))?;
    if let Some((began, label)) = traced {
        agora_runtime::recorder::local(began.elapsed(), || label);
    }
    Ok(())
}

/// Counts the entries, and names the keys of the metadata.
fn describe(batch: &LogBatch) -> Label {
    let appended = match batch.append.len() {
        0 => None,
        1 => Some("1 log entry".to_owned()),
        entries => Some(format!("{entries} log entries")),
    };
    let keys = batch.meta.iter().map(|(key, _)| *key).filter(|key| !BOOKKEEPING.contains(key));
    let truncated = batch.truncate_after.map(|_| "a truncation".to_owned());
    let parts: Vec<String> = truncated.into_iter().chain(appended).chain(keys.map(Into::into)).collect();
    match parts.is_empty() {
        true => label(Class::Routine, "Fsync", " of bookkeeping"),
        false => Label {
            entries: entries(batch.append.iter().map(|(position, _)| *position)),
            ..label(Class::Protocol, "Fsync", format_args!(" of {}", parts.join(", ")))
        },
    }
}

fn panicked() -> StorageError {
    let source = std::io::Error::other("the log writer panicked");
    StorageError::Io { directory: "of this node".into(), action: "write the log", source }
}
