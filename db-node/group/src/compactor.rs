//! The thread that has a replica's store compacted now and then, and written anew from memory when it finds it damaged.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use agora_storage::{Compaction, StorageError};

use crate::replica::ReplicaError;
use crate::state_disk::StateDisk;

/// How often it is looked whether it is time.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How often it is counted whether the state has shrunk; but between two counts there is thirty times as long as one takes.
const COUNT_EVERY: Duration = Duration::from_secs(60);
const COUNT_RESTS: u32 = 30;
/// After each piece it lets others have the disk and the processor for as long as the piece took, but no longer than this.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// After a failure it is tried again so much later, after the next one twice as much later, and so on.
const FIRST_RETRY: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// Replaces all that the store has by what is in memory.
type WriteAnew = dyn Fn() -> Result<(), ReplicaError> + Send;

/// It ends, and lets the store go, when this is dropped.
#[derive(Debug)]
pub(crate) struct Compactor {
    stop: Option<SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Compactor {
    pub(crate) fn spawn(store: Arc<dyn StateDisk>, write_anew: Box<WriteAnew>) -> Compactor {
        let (stop, stopped) = mpsc::sync_channel(1);
        #[cfg(test)]
        if crate::simulation::executor::is_running() {
            return Compactor { stop: None, thread: None };
        }
        let run = move || compact_when_due(&*store, &*write_anew, COUNT_EVERY, &stopped);
        // If the system has no thread to give, the store goes on as it is.
        let thread = std::thread::Builder::new().name("state-compactor".into()).spawn(run).ok();
        Compactor { stop: Some(stop), thread }
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            // A panic in there has been reported by the panic hook already.
            let _ = thread.join();
        }
    }
}

fn compact_when_due(
    store: &dyn StateDisk,
    write_anew: &WriteAnew,
    count_every: Duration,
    stopped: &Receiver<()>,
) {
    let goes_on_after = |pause| stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout);
    let (mut pause, mut failures, mut count_at) = (LOOK_EVERY, 0, Instant::now() + count_every);
    while goes_on_after(pause) {
        let begun = Instant::now();
        let counts = begun >= count_at;
        let counted = if counts { store.count_live(&mut pausing(&goes_on_after)) } else { Ok(()) };
        let count_took = begun.elapsed();
        let outcome = match counted.and_then(|()| compact_if_worth(store, &goes_on_after)) {
            // As it is, it would grow for ever, and the next start be refused.
            Err(error @ StorageError::Damaged { .. }) => write_anew()
                .inspect(|()| {
                    tracing::error!(
                        %error,
                        "the state on disk was corrupt and is being rewritten from memory: check the disk"
                    )
                })
                .inspect_err(|_| tracing::error!(%error, "the next start will be refused")),
            outcome => outcome.map_err(ReplicaError::from),
        };
        // After a failure it is the next thing to do, so that the rests grow.
        if counts && outcome.is_ok() {
            count_at = Instant::now() + count_every.max(count_took * COUNT_RESTS);
        }
        failures = if outcome.is_err() { failures + 1 } else { 0 };
        pause = rest(failures);
        if let Err(error) = outcome {
            tracing::warn!(%error, again_after = ?pause, "can't compact the state");
        }
    }
}

fn compact_if_worth(
    store: &dyn StateDisk,
    goes_on_after: &dyn Fn(Duration) -> bool,
) -> Result<(), StorageError> {
    if !store.is_worth_compaction()? {
        return Ok(());
    }
    let begun = Instant::now();
    match store.compact(&mut pausing(goes_on_after))? {
        Compaction::Done { before, after, kept } => {
            let took = begun.elapsed();
            tracing::info!(
                before_bytes = before,
                after_bytes = after,
                kept_bytes = kept,
                ?took,
                "compacted the state"
            );
        }
        Compaction::Overtaken => tracing::info!("a snapshot install superseded the compaction"),
        Compaction::Stopped => {}
    }
    Ok(())
}

/// Pauses after each piece of some work, and says whether it is to go on.
fn pausing(goes_on_after: &dyn Fn(Duration) -> bool) -> impl FnMut() -> bool {
    let mut begun = Instant::now();
    move || {
        let goes_on = goes_on_after(begun.elapsed().min(PAUSE_MAX));
        begun = Instant::now();
        goes_on
    }
}

/// How long there is nothing to do after so many failures in a row. After a success there need be no rest: by the time that
/// there is enough to do again, what changed has cost several times as much.
fn rest(failures: u32) -> Duration {
    match failures.checked_sub(1) {
        None => LOOK_EVERY,
        Some(before) => FIRST_RETRY.saturating_mul(2_u32.saturating_pow(before)).min(RETRY_MAX),
    }
}

#[cfg(test)]
mod tests {
    use agora_storage::{Directory, Identity};

    use super::*;

    #[test]
    fn a_state_that_has_shrunk_is_compacted_though_nothing_is_written_any_more() {
        let root = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let store = Directory::open(root.path(), &identity).unwrap().state();
        store.install((0..60_u8).map(|at| ([at], vec![7; 1 << 20])), b"p1").unwrap();
        store.commit((3..60_u8).map(|at| ([at], None::<&[u8]>)), b"p2").unwrap();
        let (stop, stopped) = mpsc::sync_channel(1);
        let compacted = store.clone();
        let compactor =
            std::thread::spawn(move || compact_when_due(&compacted, &|| Ok(()), Duration::ZERO, &stopped));
        let begun = Instant::now();
        while store.disk_bytes().unwrap() > 9 << 20 {
            assert!(begun.elapsed() < Duration::from_secs(60), "it keeps its room");
            std::thread::sleep(Duration::from_millis(20));
        }
        drop(stop);
        compactor.join().unwrap();
    }

    #[test]
    fn it_tries_again_later_and_later_but_never_gives_up() {
        let waits: Vec<u64> = (0..=9).map(|failures| rest(failures).as_secs()).collect();
        assert_eq!(waits, [1, 10, 20, 40, 80, 160, 320, 600, 600, 600]);
        assert_eq!(rest(u32::MAX), RETRY_MAX);
    }
}
