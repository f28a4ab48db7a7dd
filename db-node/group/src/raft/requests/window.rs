//! A paced window of batches in flight.
//!
//! Without pacing, a burst would fill the window with batches of one request, and all other requests would wait a whole round trip.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

const IN_FLIGHT_MAX: u32 = 8;
/// A request then waits an eighth of a round trip for its batch, on average.
const BATCHES_PER_ROUND_TRIP: u32 = 4;
/// Each batch costs all members work, which shorter gaps would not repay.
const GAP_MIN: Duration = Duration::from_millis(1);
const GAP_MAX: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(crate) struct Window {
    slots: Arc<Semaphore>,
    /// Of the batch that finished last.
    latency: Mutex<Duration>,
    next_at: Mutex<Instant>,
}

/// A batch is in flight while this lives.
pub(crate) struct Slot {
    window: Arc<Window>,
    since: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Slot {
    fn drop(&mut self) {
        *self.window.latency.lock() = self.since.elapsed();
    }
}

impl Window {
    pub(crate) fn new() -> Arc<Window> {
        let slots = Arc::new(Semaphore::new(IN_FLIGHT_MAX as usize));
        Arc::new(Window { slots, latency: Mutex::default(), next_at: Mutex::new(Instant::now()) })
    }

    /// Waits until the next batch may start: at once if none is in flight.
    pub(crate) async fn slot(self: &Arc<Self>) -> Option<Slot> {
        let next_at = *self.next_at.lock();
        drop(timeout_at(next_at, self.drain()).await);
        let permit = Arc::clone(&self.slots).acquire_owned().await.ok()?;
        let (since, gap) = (Instant::now(), *self.latency.lock() / BATCHES_PER_ROUND_TRIP);
        *self.next_at.lock() = since + gap.clamp(GAP_MIN, GAP_MAX);
        Some(Slot { window: Arc::clone(self), since, _permit: permit })
    }

    /// Waits until no batch is in flight, and lets none start while the result lives.
    pub(crate) async fn drain(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.slots).acquire_many_owned(IN_FLIGHT_MAX).await.ok()
    }
}
