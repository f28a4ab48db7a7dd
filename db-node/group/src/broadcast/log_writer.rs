//! The thread that makes the protocol's writes durable: takes all that wait, one batch, one fsync.

use std::thread::JoinHandle;
use std::time::Duration;

use agora_broadcast::{PersistId, Write};
use agora_storage::{Log, StorageError};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::fatal::Fatal;
use super::log_batch::Folded;

/// Persists that wait for the disk. The protocol bounds what it has under way well below; should it ever be full, the driver
/// waits for the disk.
const QUEUE: usize = 4096;
/// One batch takes no more once it has this many bytes.
const BATCH_BYTES: usize = 8 << 20;

/// Writes that belong together.
pub(super) struct Persist {
    pub(super) id: PersistId,
    pub(super) writes: Vec<Write>,
}

/// What is to be written, and waits for more as long as all of it may.
#[derive(Default)]
pub(super) struct Unwritten {
    together: Option<Persist>,
    /// None if nothing waits.
    pub(super) until: Option<Instant>,
}

impl Unwritten {
    /// The next persist, which may wait for so long.
    pub(super) fn add(&mut self, Persist { id, writes }: Persist, patience: Duration, now: Instant) {
        let together = self.together.get_or_insert_with(|| Persist { id, writes: Vec::new() });
        together.id = id;
        together.writes.extend(writes);
        let until = now + patience;
        self.until = Some(self.until.map_or(until, |other| other.min(until)));
    }

    /// All of it, once one part has waited long enough, or nothing is to wait.
    pub(super) fn take_if(&mut self, now: Instant, may_wait: bool) -> Option<Persist> {
        self.until.take_if(|until| !may_wait || *until <= now)?;
        self.together.take()
    }
}

/// The way to the log.
pub(super) struct LogWriter {
    /// Where persists go, in the order of their ids.
    pub(super) queue: mpsc::Sender<Persist>,
    /// The last one that is durable.
    pub(super) persisted: watch::Receiver<PersistId>,
}

/// Starts the thread. It ends when the queue's sender is dropped, or when the disk fails, which is fatal.
pub(super) fn start(log: Log, fatal: Fatal) -> std::io::Result<(LogWriter, JoinHandle<()>)> {
    let (queue, waiting) = mpsc::channel(QUEUE);
    let (report, persisted) = watch::channel(PersistId(0));
    let run =
        move || run(&log, waiting, &report).map_err(|error| format!("the log can't be written: {error}"));
    let thread = fatal.thread("log-writer", run)?;
    Ok((LogWriter { queue, persisted }, thread))
}

fn run(
    log: &Log,
    mut waiting: mpsc::Receiver<Persist>,
    report: &watch::Sender<PersistId>,
) -> Result<(), StorageError> {
    while let Some(first) = waiting.blocking_recv() {
        let mut folded = Folded::default();
        let mut last = first.id;
        first.writes.iter().for_each(|write| folded.add(write));
        while folded.bytes() < BATCH_BYTES
            && let Ok(next) = waiting.try_recv()
        {
            last = next.id;
            next.writes.iter().for_each(|write| folded.add(write));
        }
        log.write(folded.finish())?;
        log.sync()?;
        report.send_replace(last);
    }
    log.vouch();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_wait_is_written_in_time_or_with_what_may_not() {
        const PATIENCE: Duration = Duration::from_millis(5);
        let now = Instant::now();
        let mut unwritten = Unwritten::default();
        let add = |unwritten: &mut Unwritten, id, patience, now| {
            let writes = vec![Write::Append(Vec::new())];
            unwritten.add(Persist { id: PersistId(id), writes }, patience, now);
        };
        let written = |persist: Option<Persist>| persist.map(|persist| (persist.id.0, persist.writes.len()));
        assert_eq!(written(unwritten.take_if(now, false)), None);

        add(&mut unwritten, 1, PATIENCE, now);
        add(&mut unwritten, 2, PATIENCE, now + PATIENCE / 2);
        assert_eq!(written(unwritten.take_if(now + PATIENCE / 2, true)), None);
        assert_eq!(written(unwritten.take_if(now + PATIENCE, true)), Some((2, 2)));
        assert_eq!(unwritten.until, None);

        add(&mut unwritten, 3, PATIENCE, now);
        add(&mut unwritten, 4, Duration::ZERO, now);
        assert_eq!(written(unwritten.take_if(now, true)), Some((4, 2)));

        add(&mut unwritten, 5, PATIENCE, now);
        assert_eq!(written(unwritten.take_if(now, false)), Some((5, 1)));
    }
}
