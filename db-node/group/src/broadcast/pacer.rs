//! Pacing of the driver's batches: a window of batches in flight, with a minimum gap between them.

use std::time::Duration;

use tokio::time::Instant;

use crate::peer::Pacing;

#[derive(Default)]
pub(super) struct Pacer {
    next_at: Option<Instant>,
}

impl Pacer {
    pub(super) fn started(&mut self, gap: Duration) {
        self.next_at = (!gap.is_zero()).then(|| Instant::now() + gap);
    }

    pub(super) fn is_open(&self, pacing: Pacing, in_flight: usize) -> bool {
        in_flight == 0 || (in_flight < pacing.window && self.due().is_none())
    }

    /// The end of the current gap, if any.
    pub(super) fn due(&self) -> Option<Instant> {
        self.next_at.filter(|at| *at > Instant::now())
    }
}
