//! The batches in flight, which a [`Pacer`] bounds and spaces.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use agora_group_replica::pacer::{ENOUGH_CALLS, Pacer, until};
use agora_group_replica::peer::{Links, Pacing};
use agora_group_replica::runtime;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

/// The right to start a batch.
pub(crate) struct Turn {
    window: Arc<Window>,
    _permit: OwnedSemaphorePermit,
}

/// A batch is in flight while this lives.
pub(crate) struct Slot(Turn);

impl Turn {
    pub(crate) fn start(self, calls: usize) -> Slot {
        self.window.pacer.lock().start(Instant::now(), calls);
        Slot(self)
    }
}

impl Slot {
    /// How long the batch before it took.
    pub(crate) fn last_took(&self) -> Duration {
        self.0.window.pacer.lock().last_took()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.window.pacer.lock().finish(Instant::now());
        self.0.window.finished.notify_waiters();
    }
}

pub(crate) struct Window {
    links: Links,
    pacer: Mutex<Pacer>,
    finished: Notify,
    /// One for each batch in flight, so that they can be drained.
    permits: Arc<Semaphore>,
}

impl Window {
    pub(crate) fn new(links: Links) -> Arc<Window> {
        let permits = Arc::new(Semaphore::new(Pacing::WINDOW_MAX));
        Arc::new(Window { links, pacer: Mutex::default(), finished: Notify::new(), permits })
    }

    /// Waits until the next batch may start, and meanwhile moves arrivals from `queue` to `waiting`. Each of them holds
    /// `calls`. Cancel safe. Only one task may call it.
    pub(crate) async fn turn<T>(
        self: &Arc<Self>,
        queue: &mut mpsc::Receiver<T>,
        waiting: &mut VecDeque<T>,
        calls: fn(&T) -> usize,
    ) -> Option<Turn> {
        loop {
            let (finished, now, timers) = (self.finished.notified(), Instant::now(), self.links.timers());
            let count = waiting.iter().take(ENOUGH_CALLS).map(calls).sum::<usize>() + queue.len();
            let due = self.pacer.lock().due(now, timers, count);
            if due.is_some_and(|due| due <= now) {
                break;
            }
            runtime::select! {
                () = finished => {},
                () = until(due) => {},
                Some(arrival) = queue.recv(), if count < ENOUGH_CALLS && waiting.len() < ENOUGH_CALLS => {
                    waiting.push_back(arrival);
                },
            }
        }
        Some(Turn {
            window: Arc::clone(self),
            _permit: Arc::clone(&self.permits).acquire_owned().await.ok()?,
        })
    }

    /// Waits until no batch is in flight, and lets none start while the result lives.
    pub(crate) async fn drain(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).acquire_many_owned(u32::try_from(Pacing::WINDOW_MAX).ok()?).await.ok()
    }
}
