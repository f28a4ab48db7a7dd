//! The thread that compacts both stores, and rewrites the state store from memory if it finds corruption there.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use agora_storage::{Compaction, StateStore, StorageError};

use super::disk::StateDisk;
use super::error::ReplicaError;
use crate::runtime::Thread;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often live bytes are counted, to detect a shrunken state. The interval is at least `COUNT_SPACING`
/// times the duration of the last count.
const COUNT_EVERY: Duration = Duration::from_secs(60);
const COUNT_SPACING: u32 = 30;
/// The pause after estimating a snapshot's size is this many times as long as the estimate took.
const MEASURE_SPACING: u32 = 300;
/// After each step, the thread yields disk and CPU for as long as the step took, up to this limit.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// Bounds of the exponential backoff after failures.
const FIRST_RETRY: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// The work that takes the replica's in-memory state.
pub(super) trait Upkeep: Send + Sync {
    /// Replaces the state store's contents with that state.
    fn rewrite(&self) -> Result<(), ReplicaError>;
    /// Frees the space of deleted history.
    fn reclaim_history(&self) -> Result<(), ReplicaError>;
    /// Deletes the history files that compaction has replaced, and that only the state's own views still hold.
    fn release_history(&self) {}
    /// Estimates the size of a snapshot, by a scan of the live state.
    fn measure(&self) {}
}

/// Dropping it joins the thread, which releases the store.
#[derive(Debug)]
pub(crate) struct Compactor {
    _stop: SyncSender<()>,
    _thread: Option<Thread>,
}

impl Compactor {
    pub(super) fn spawn(store: Arc<dyn StateDisk>, upkeep: Arc<dyn Upkeep>) -> Compactor {
        let (stop, stopped) = mpsc::sync_channel(1);
        let run = move || compact_when_due(&*store, &*upkeep, COUNT_EVERY, &stopped);
        // Without the thread, the store still works but is not compacted.
        Compactor { _stop: stop, _thread: Thread::spawn("state-compactor", run).ok() }
    }
}

fn compact_when_due(
    store: &dyn StateDisk,
    upkeep: &dyn Upkeep,
    count_every: Duration,
    stopped: &Receiver<()>,
) {
    let sleep_unless_stopped = |pause| stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout);
    let (mut retry_at, mut failures, mut count_at) = (Instant::now(), 0, Instant::now() + count_every);
    let (mut measure_at, mut measured) = (Instant::now(), None);
    while sleep_unless_stopped(POLL_INTERVAL) && !store.files().is_some_and(StateStore::is_deleted) {
        upkeep.release_history();
        let (begun, position) = (Instant::now(), store.position());
        if begun >= measure_at && position != measured {
            upkeep.measure();
            (measure_at, measured) = (begun + (begun.elapsed() * MEASURE_SPACING).min(RETRY_MAX), position);
        }
        if begun < retry_at {
            continue;
        }
        let counts = begun >= count_at;
        let counted = if counts { store.count_live(&mut throttle(&sleep_unless_stopped)) } else { Ok(()) };
        let count_took = begun.elapsed();
        let outcome = match counted.and_then(|()| compact_if_needed(store, &sleep_unless_stopped)) {
            // Otherwise the store would grow without bound, and the next start would fail.
            Err(error) if error.damage().is_some() => upkeep
                .rewrite()
                .inspect(|()| {
                    tracing::error!(
                        %error,
                        "the state on disk was corrupt and is being rewritten from memory: check the disk"
                    )
                })
                .inspect_err(|_| tracing::error!(%error, "the next start will be refused")),
            outcome => outcome.map_err(ReplicaError::from),
        };
        let outcome = outcome.and_then(|()| if counts { upkeep.reclaim_history() } else { Ok(()) });
        // After a failure the count stays due, so that the backoff grows.
        if counts && outcome.is_ok() {
            count_at = Instant::now() + count_every.max(count_took * COUNT_SPACING);
        }
        failures = if outcome.is_err() { failures + 1 } else { 0 };
        let pause = backoff(failures);
        retry_at = Instant::now() + pause;
        if let Err(error) = outcome {
            tracing::warn!(%error, again_after = ?pause, "can't compact the state");
        }
    }
}

fn compact_if_needed(
    store: &dyn StateDisk,
    sleep_unless_stopped: &dyn Fn(Duration) -> bool,
) -> Result<(), StorageError> {
    if !store.is_worth_compaction()? {
        return Ok(());
    }
    let begun = Instant::now();
    match store.compact(&mut throttle(sleep_unless_stopped))? {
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

/// A callback that pauses between steps, and returns whether to continue.
fn throttle(sleep_unless_stopped: &dyn Fn(Duration) -> bool) -> impl FnMut() -> bool {
    let mut begun = Instant::now();
    move || {
        let proceed = sleep_unless_stopped(begun.elapsed().min(PAUSE_MAX));
        begun = Instant::now();
        proceed
    }
}

/// The delay after consecutive failures. Success needs no backoff: the writes that make the next compaction
/// due cost several times more than it does.
fn backoff(failures: u32) -> Duration {
    match failures.checked_sub(1) {
        None => POLL_INTERVAL,
        Some(before) => FIRST_RETRY.saturating_mul(2_u32.saturating_pow(before)).min(RETRY_MAX),
    }
}

#[cfg(test)]
mod tests {
    use agora_storage::{Directory, Identity};

    use super::*;

    struct Idle;

    impl Upkeep for Idle {
        fn rewrite(&self) -> Result<(), ReplicaError> {
            Ok(())
        }

        fn reclaim_history(&self) -> Result<(), ReplicaError> {
            Ok(())
        }
    }

    #[test]
    fn a_shrunken_state_is_compacted_without_further_writes() {
        let root = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let store = Directory::open(root.path(), &identity).unwrap().state();
        store.install((0..60_u8).map(|at| ([at], vec![7; 1 << 20])), b"p1").unwrap();
        store.commit((3..60_u8).map(|at| ([at], None::<&[u8]>)), b"p2").unwrap();
        let (stop, stopped) = mpsc::sync_channel(1);
        let compacted = store.clone();
        let compactor =
            std::thread::spawn(move || compact_when_due(&compacted, &Idle, Duration::ZERO, &stopped));
        let begun = Instant::now();
        while store.disk_bytes().unwrap() > 9 << 20 {
            assert!(begun.elapsed() < Duration::from_secs(60), "no space was reclaimed");
            std::thread::sleep(Duration::from_millis(20));
        }
        drop(stop);
        compactor.join().unwrap();
    }

    #[test]
    fn backoff_doubles_up_to_a_cap() {
        let waits: Vec<u64> = (0..=9).map(|failures| backoff(failures).as_secs()).collect();
        assert_eq!(waits, [1, 10, 20, 40, 80, 160, 320, 600, 600, 600]);
        assert_eq!(backoff(u32::MAX), RETRY_MAX);
    }
}
