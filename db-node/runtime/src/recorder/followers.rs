//! A bounded buffer for each of those who trace this process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use agora_proto::trace::{Batch, Class, FollowRequest, Record};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

pub(crate) const FOLLOWERS_MAX: usize = 4;
/// About a second of a saturated node.
const RECORDS_MAX: usize = 8192;
/// How long a record waits for others to share its batch. A process that is killed loses this much.
const LINGER: Duration = Duration::from_millis(10);
/// A quiet process still reports its clock, which shows that it runs.
const QUIET_MAX: Duration = Duration::from_millis(90);

static IS_ON: AtomicBool = AtomicBool::new(false);
static BUFFERS: Mutex<Vec<Buffer>> = Mutex::new(Vec::new());
static RUN: LazyLock<u64> = LazyLock::new(rand::random);
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

struct Buffer {
    batch: Batch,
    wants_routine: bool,
    /// Also identifies the follower.
    news: Arc<Notify>,
}

/// Whether anybody follows.
#[inline]
pub fn is_on() -> bool {
    IS_ON.load(Ordering::Relaxed)
}

fn now_us() -> u64 {
    START.elapsed().as_micros() as u64
}

pub(crate) fn publish(mut record: Record) {
    let class = record.label.as_ref().map(|label| label.class());
    let mut buffers = BUFFERS.lock();
    // Under the lock, so that the times in a buffer ascend.
    record.at_us = now_us();
    let mut wanted = buffers.iter_mut().filter(|it| it.wants_routine || class != Some(Class::Routine));
    let Some(first) = wanted.next() else { return };
    wanted.for_each(|buffer| buffer.push(record.clone()));
    first.push(record);
}

impl Buffer {
    fn push(&mut self, record: Record) {
        // A bare receipt is most often a heartbeat's. If it matters, the reaction to it will carry it along.
        if record.label.is_some() {
            self.news.notify_one();
        }
        if self.batch.records.len() < RECORDS_MAX {
            self.batch.records.push(record);
        } else {
            self.batch.overflow += 1;
        }
    }
}

/// Keeps the recorder on until it is dropped.
pub(crate) struct Follower(Arc<Notify>);

impl Follower {
    /// `None` if there are too many.
    pub(crate) fn join(request: &FollowRequest) -> Option<Follower> {
        let mut buffers = BUFFERS.lock();
        (buffers.len() < FOLLOWERS_MAX).then(|| {
            let news = Arc::<Notify>::default();
            buffers.push(Buffer {
                batch: Batch::default(),
                wants_routine: request.routine,
                news: Arc::clone(&news),
            });
            IS_ON.store(true, Ordering::Relaxed);
            Follower(news)
        })
    }

    /// An empty batch with the time.
    pub(crate) fn greeting() -> Batch {
        Batch { now_us: now_us(), run: *RUN, ..Default::default() }
    }

    pub(crate) async fn next(&self) -> Batch {
        let _ = timeout(QUIET_MAX, self.0.notified()).await;
        sleep(LINGER).await;
        let mut buffers = BUFFERS.lock();
        let own = buffers.iter_mut().find(|buffer| Arc::ptr_eq(&buffer.news, &self.0));
        let mut batch = own.map(|buffer| std::mem::take(&mut buffer.batch)).unwrap_or_default();
        batch.now_us = now_us();
        batch
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let mut buffers = BUFFERS.lock();
        buffers.retain(|buffer| !Arc::ptr_eq(&buffer.news, &self.0));
        IS_ON.store(!buffers.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recorder::{label, local};

    /// One test, because the recorder is global.
    #[tokio::test(start_paused = true)]
    async fn the_recorder_is_bounded_and_runs_only_while_it_is_followed() {
        let record = |class| local(Duration::ZERO, || label(class, "Fsync", ""));
        local(Duration::ZERO, || panic!("nobody follows"));

        let join = |routine| Follower::join(&FollowRequest { routine });
        let [all, some] = [true, false].map(|routine| join(routine).unwrap());
        [Class::Routine, Class::Protocol].into_iter().for_each(record);
        assert_eq!((all.next().await.records.len(), some.next().await.records.len()), (2, 1));

        (0..RECORDS_MAX + 5).for_each(|_| record(Class::Protocol));
        let batch = some.next().await;
        assert_eq!((batch.records.len(), batch.overflow), (RECORDS_MAX, 5));
        assert!(batch.records.iter().map(|it| it.at_us).chain([batch.now_us]).is_sorted());
        assert_eq!(some.next().await.overflow, 0);

        let more: Vec<_> = std::iter::from_fn(|| join(false)).take(10).collect();
        assert_eq!(more.len(), FOLLOWERS_MAX - 2);
        drop((more, all));
        assert!(is_on());
        drop(some);
        assert!(!is_on());
    }
}
