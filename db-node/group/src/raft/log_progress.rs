//! How much of the log is on disk, for those who wait for it, how long the disk takes, and whether it has failed.

use std::sync::Arc;
use std::time::Duration;

use agora_storage::StorageError;
use tokio::sync::watch;
use tokio::time::Instant;

/// Others that have to write first are given the time that so many writes take this member.
pub(crate) const WRITES: u32 = 4;
/// But no longer than this.
const SLOWNESS_MAX: Duration = Duration::from_secs(20);
/// A disk that was slow may have recovered after this time.
const SLOW_FOR: Duration = Duration::from_secs(60);

/// How far the log's writer has come. All clones are of the same log.
#[derive(Clone, Debug)]
pub(crate) struct LogProgress {
    now: watch::Sender<Progress>,
}

#[derive(Clone, Debug)]
struct Progress {
    /// All entries below this index are on disk.
    end: u64,
    /// Entries below this index are to be, or are.
    wanted: u64,
    /// Since when nothing has got there, if something is to.
    waiting: Option<Instant>,
    /// How long the last two writes took.
    took: [Duration; 2],
    /// When the last one ended.
    wrote: Option<Instant>,
    /// Why nothing is written any more: what a disk does after it has failed once is not to be relied on, and openraft may count
    /// on entries that were to be written.
    failure: Option<Arc<StorageError>>,
}

impl LogProgress {
    /// Of a log whose entries up to this index are on disk.
    pub(crate) fn new(last: Option<u64>) -> LogProgress {
        let end = end(last);
        let (waiting, took, wrote, failure) = (None, [Duration::ZERO; 2], None, None);
        LogProgress { now: watch::Sender::new(Progress { end, wanted: end, waiting, took, wrote, failure }) }
    }

    /// Entries up to this one are about to be written.
    pub(crate) fn wants(&self, last: u64) {
        self.now.send_modify(|now| {
            now.wanted = now.wanted.max(last + 1);
            now.waiting = now.waiting.or_else(|| Some(Instant::now()));
        });
    }

    /// For how long nothing has got to disk although something is to.
    pub(crate) fn stuck_for(&self) -> Duration {
        self.now.borrow().waiting.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The last entry that is on disk.
    pub(crate) fn written(&self) -> Option<u64> {
        self.now.borrow().end.checked_sub(1)
    }

    /// A write, with its sync, took so long.
    pub(crate) fn took(&self, time: Duration) {
        // Nobody waits for that.
        self.now.send_if_modified(|now| {
            (now.took, now.wrote) = ([now.took[1], time], Some(Instant::now()));
            false
        });
    }

    /// How long others may take that have to write first, by the measure of this disk: those of a group are often slow at the same
    /// time. A single slow write tells nothing.
    pub(crate) fn slowness(&self) -> Duration {
        let now = self.now.borrow();
        let is_recent = now.wrote.is_some_and(|at| at.elapsed() < SLOW_FOR);
        let [before, last] = now.took;
        if is_recent { (before.min(last) * WRITES).min(SLOWNESS_MAX) } else { Duration::ZERO }
    }

    /// Entries were removed, so that this one is the last, and others were written, up to that one.
    pub(crate) fn wrote(&self, truncated_after: Option<Option<u64>>, written: Option<u64>) {
        self.now.send_modify(|now| {
            if let Some(last) = truncated_after {
                now.end = now.end.min(end(last));
                now.wanted = now.end;
            }
            now.end = now.end.max(end(written));
            now.waiting = (now.end < now.wanted).then(Instant::now);
        });
    }

    /// The log could not be written, and will not be any more.
    pub(crate) fn failed(&self, error: &Arc<StorageError>) {
        self.now
            .send_modify(|now| now.failure = Some(now.failure.take().unwrap_or_else(|| Arc::clone(error))));
    }

    /// # Errors
    /// The log can't be written any more.
    pub(crate) fn check(&self) -> Result<(), Arc<StorageError>> {
        self.now.borrow().failure.clone().map_or(Ok(()), Err)
    }

    /// Waits until this entry is on disk. False: it will not be.
    pub(crate) async fn durable(&self, index: u64) -> bool {
        let mut now = self.now.subscribe();
        let reached = now.wait_for(|now| now.failure.is_some() || now.end > index).await;
        reached.is_ok_and(|now| now.end > index)
    }

    /// Waits until the log can't be written any more.
    pub(crate) async fn failure(&self) {
        // `self` has the sender.
        let _ = self.now.subscribe().wait_for(|now| now.failure.is_some()).await;
    }
}

fn end(last: Option<u64>) -> u64 {
    last.map_or(0, |last| last + 1)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn what_was_truncated_is_durable_only_when_it_was_written_anew() {
        let progress = LogProgress::new(Some(9));
        let is_durable = |index| progress.durable(index).now_or_never() == Some(true);
        assert!(is_durable(9) && !is_durable(10));
        progress.wrote(Some(Some(6)), None);
        assert!(is_durable(6) && !is_durable(7));
        progress.wrote(None, Some(7));
        assert!(is_durable(7) && !is_durable(8));
        progress.wrote(Some(None), Some(0));
        assert!(is_durable(0) && !is_durable(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_is_stuck_for_as_long_as_nothing_gets_there_that_is_to() {
        let second = Duration::from_secs(1);
        let progress = LogProgress::new(Some(4));
        tokio::time::advance(second).await;
        assert_eq!(progress.stuck_for(), Duration::ZERO);
        progress.wants(6);
        tokio::time::advance(second).await;
        progress.wants(7);
        tokio::time::advance(second).await;
        assert_eq!(progress.stuck_for(), 2 * second);
        progress.wrote(None, Some(6));
        assert_eq!(progress.stuck_for(), Duration::ZERO);
        tokio::time::advance(second).await;
        assert_eq!(progress.stuck_for(), second);
        progress.wrote(None, Some(7));
        tokio::time::advance(second).await;
        assert_eq!(progress.stuck_for(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_is_slow_that_was_so_twice_just_now() {
        let second = Duration::from_secs(1);
        let progress = LogProgress::new(None);
        for (took, slowness) in [(2, 0), (1, 4), (0, 0), (60, 0), (60, 20)] {
            progress.took(took * second);
            assert_eq!(progress.slowness(), slowness * second, "after {took} s");
        }
        tokio::time::advance(SLOW_FOR).await;
        assert_eq!(progress.slowness(), Duration::ZERO);
    }

    #[test]
    fn who_waits_for_a_disk_that_fails_is_told() {
        let progress = LogProgress::new(None);
        assert!(progress.durable(0).now_or_never().is_none() && progress.failure().now_or_never().is_none());
        let source = std::io::ErrorKind::StorageFull.into();
        progress.failed(&Arc::new(StorageError::Io { directory: "d".into(), action: "write", source }));
        assert_eq!(progress.durable(0).now_or_never(), Some(false));
        assert!(progress.failure().now_or_never().is_some() && progress.check().is_err());
    }
}
