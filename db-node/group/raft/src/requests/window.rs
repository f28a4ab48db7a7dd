//! A window of batches in flight, paced by the round-trip time.

use std::sync::Arc;
use std::time::Duration;

use agora_group_replica::peer::{Links, Pacing};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// On a shorter path, a second batch would save less time than its messages and fsyncs take.
const PIPELINED_FROM: Duration = Duration::from_millis(1);
/// There, a batch waits for the previous one, unless that is stuck for this long.
const LAN_GAP: Duration = Duration::from_millis(25);

/// A batch is in flight while this lives.
pub(crate) type Slot = OwnedSemaphorePermit;

pub(crate) struct Window {
    links: Links,
    /// Under a smaller window, each batch takes several.
    slots: Arc<Semaphore>,
    next_at: Mutex<Instant>,
}

impl Window {
    pub(crate) fn new(links: Links) -> Arc<Window> {
        Arc::new(Window {
            links,
            slots: Arc::new(Semaphore::new(Pacing::WINDOW_MAX)),
            next_at: Mutex::new(Instant::now()),
        })
    }

    /// Waits until the next batch may start: at once if none is in flight.
    pub(crate) async fn slot(&self) -> Option<Slot> {
        let timers = self.links.timers();
        let (pacing, next_at) = (timers.pacing(), *self.next_at.lock());
        if next_at > Instant::now() {
            drop(timeout_at(next_at, self.drain()).await);
        }
        let slot = self.acquire(Pacing::WINDOW_MAX / pacing.window).await;
        let gap = if timers.rtt < PIPELINED_FROM { LAN_GAP } else { pacing.gap };
        *self.next_at.lock() = Instant::now() + gap;
        slot
    }

    /// Waits until no batch is in flight, and lets none start while the result lives.
    pub(crate) async fn drain(&self) -> Option<Slot> {
        self.acquire(Pacing::WINDOW_MAX).await
    }

    async fn acquire(&self, slots: usize) -> Option<Slot> {
        Arc::clone(&self.slots).acquire_many_owned(u32::try_from(slots).ok()?).await.ok()
    }
}
