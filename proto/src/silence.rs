//! How a client decides that a server is silent, be it a frontend or a database node. The clients differ in when
//! and how they probe.

use std::time::Duration;

/// A timeout is counted in ticks, so that a pause of this process uses up only one of them.
pub const TICKS: u32 = 4;

/// Waits until the count of a server's `replies` has not changed for `timeout`.
pub async fn until_silent_for<F: Future<Output = ()>>(
    timeout: Duration,
    replies: impl Fn() -> u64,
    sleep: fn(Duration) -> F,
) {
    let mut quiet_ticks = 0;
    while quiet_ticks < TICKS {
        let before = replies();
        sleep(timeout / TICKS).await;
        quiet_ticks = if replies() == before { quiet_ticks + 1 } else { 0 };
    }
}

/// The estimate of the round-trip time after one more probe.
pub fn smoothed_rtt(estimate: Duration, sample: Duration) -> Duration {
    (3 * estimate + sample) / 4
}
