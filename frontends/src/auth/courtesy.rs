//! Makes password hashing give way to other work on a busy machine, so that a flood of logins leaves the shop its CPU.
//!
//! A lower thread priority would do that too, but it can starve a login for many seconds. A pause after a hash delays
//! only the logins that queue behind it, and by a bounded time.

use std::time::Duration;

use parking_lot::Mutex;

/// The pause, as a multiple of the time for which the hash waited for a core.
const PAUSE_PER_WAIT: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_millis(150);
/// The pause is multiplied by the logins in flight, up to this many, so that a few logins wait less than a flood.
const CROWD: usize = 3;

#[derive(Default)]
pub struct Courtesy {
    /// Every hash is the same work, so a slower one has waited for a core.
    fastest: Mutex<Option<Duration>>,
}

impl Courtesy {
    /// How long a thread should rest after a hash that took this long. `in_flight` counts that hash too.
    pub(crate) fn pause_after(&self, took: Duration, in_flight: usize) -> Duration {
        let mut known = self.fastest.lock();
        let fastest = known.map_or(took, |fastest| fastest.min(took));
        *known = Some(fastest);
        (took.saturating_sub(fastest) * PAUSE_PER_WAIT).min(PAUSE_MAX) * in_flight.min(CROWD) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hash_that_waited_for_a_core_is_followed_by_a_pause() {
        let courtesy = Courtesy::default();
        let pause_ms = |took_ms| courtesy.pause_after(Duration::from_millis(took_ms), 1).as_millis();
        assert_eq!([40, 15, 15, 25, 5000, 15].map(pause_ms), [0, 0, 0, 30, 150, 0]);
    }

    #[test]
    fn more_logins_lengthen_the_pause_up_to_a_bound() {
        let courtesy = Courtesy::default();
        assert_eq!(courtesy.pause_after(Duration::from_millis(15), 100), Duration::ZERO);
        let pause_ms = |(took_ms, in_flight)| {
            courtesy.pause_after(Duration::from_millis(took_ms), in_flight).as_millis()
        };
        assert_eq!([(25, 1), (25, 2), (25, 100), (5000, 100)].map(pause_ms), [30, 60, 90, 450]);
    }
}
