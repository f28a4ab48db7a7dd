//! The two clocks that the protocol is told of.

use std::time::Instant;

use agora_broadcast::Now;

use crate::runtime::wall_clock_ms;

/// Tells the time since a start.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    start: Instant,
}

impl Clock {
    pub(super) fn start() -> Self {
        Clock { start: Instant::now() }
    }

    pub(super) fn now(self) -> Now {
        Now { monotonic: self.start.elapsed(), wall_ms: wall_clock_ms() }
    }

    /// The moment that the protocol calls this.
    pub(super) fn at(self, monotonic: std::time::Duration) -> tokio::time::Instant {
        (self.start + monotonic).into()
    }
}
