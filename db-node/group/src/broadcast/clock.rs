//! The protocol's monotonic and wall clocks.

use std::time::Instant;

use agora_broadcast::Now;

use crate::runtime::wall_clock_ms;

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

    /// Converts the protocol's monotonic time to an `Instant`.
    pub(super) fn at(self, monotonic: std::time::Duration) -> tokio::time::Instant {
        (self.start + monotonic).into()
    }
}
