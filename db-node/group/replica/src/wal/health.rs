//! The latency of the log's disk, for the failure detector, and whether the disk has failed.

use std::sync::Arc;
use std::time::Duration;

use agora_storage::StorageError;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A write that takes longer counts as a stall, unless the disk is known to be slow.
const STALLED_AFTER: Duration = Duration::from_millis(450);
/// Timeouts allow for this many writes.
const WRITES: u32 = 4;
const LATENCY_MAX: Duration = Duration::from_secs(5);
/// A slow disk may have recovered after this time.
const SAMPLES_EXPIRE_AFTER: Duration = Duration::from_secs(60);

/// The log writer's observations. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct DiskHealth(Arc<Mutex<Observed>>);

#[derive(Debug, Default)]
struct Observed {
    writing_since: Option<Instant>,
    /// Of the last two writes, the newer one last.
    latencies: [Duration; 2],
    sampled_at: Option<Instant>,
    /// Permanent: after a failed fsync, a successful one proves nothing.
    failure: Option<Arc<StorageError>>,
}

impl DiskHealth {
    /// Notes that a write begins, unless an earlier one has failed.
    pub fn begin_write(&self) -> Result<(), Arc<StorageError>> {
        let mut observed = self.0.lock();
        observed.writing_since = Some(Instant::now());
        observed.failure.clone().map_or(Ok(()), Err)
    }

    pub fn end_write(&self, outcome: &Result<(), Arc<StorageError>>) {
        let mut observed = self.0.lock();
        let latency = observed.writing_since.take().map_or(Duration::ZERO, |since| since.elapsed());
        observed.latencies = [observed.latencies[1], latency.min(LATENCY_MAX)];
        observed.sampled_at = Some(Instant::now());
        if let Err(error) = outcome {
            observed.failure = Some(Arc::clone(error));
        }
    }

    /// The latency of the last write.
    pub fn last_latency(&self) -> Duration {
        self.0.lock().latencies[1]
    }

    /// The sustained latency: a single slow write does not count.
    pub fn latency(&self) -> Duration {
        let observed = self.0.lock();
        let is_recent = observed.sampled_at.is_some_and(|at| at.elapsed() < SAMPLES_EXPIRE_AFTER);
        if is_recent { observed.latencies[0].min(observed.latencies[1]) } else { Duration::ZERO }
    }

    /// A timeout, extended while this disk is slow: the disks of a group are often slow together.
    pub fn extend(&self, timeout: Duration) -> Duration {
        timeout.max(self.latency() * WRITES)
    }

    /// Whether the write in flight is overdue.
    pub fn is_stalled(&self) -> bool {
        let since = self.0.lock().writing_since;
        since.is_some_and(|since| since.elapsed() >= self.extend(STALLED_AFTER))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn two_slow_writes_in_a_row_make_a_disk_slow_rather_than_stalled() {
        let health = DiskHealth::default();
        for (took, stalls, latency) in
            [(2, true, 0), (1, true, 1), (3, false, 1), (60, true, 3), (60, true, 5)]
        {
            health.begin_write().unwrap();
            advance(Duration::from_secs(took)).await;
            assert_eq!(health.is_stalled(), stalls, "after {took} s");
            health.end_write(&Ok(()));
            assert_eq!((health.is_stalled(), health.latency().as_secs()), (false, latency));
        }
        advance(SAMPLES_EXPIRE_AFTER).await;
        assert_eq!(health.extend(STALLED_AFTER), STALLED_AFTER);
    }

    #[test]
    fn nothing_is_written_after_a_failure() {
        let (health, source) = (DiskHealth::default(), std::io::ErrorKind::StorageFull.into());
        health.end_write(&Err(Arc::new(StorageError::Io { directory: "d".into(), action: "write", source })));
        assert!(health.begin_write().is_err());
    }
}
