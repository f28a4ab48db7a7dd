//! Makes password hashing give way to other work on a busy machine, so that a flood of logins leaves the shop its CPU.
//!
//! A lower thread priority would do that too, but it can starve a login for many seconds. A pause after a hash delays
//! only the logins that queue behind it, and by a bounded time.

use std::time::Duration;

use parking_lot::Mutex;

/// The pause, as a multiple of the time for which the hash waited for a core.
const PAUSE_PER_WAIT: u32 = 3;
/// The longest pause grows by this much with each login in flight, so a few logins pay less than a flood.
const PAUSE_STEP: Duration = Duration::from_millis(150);
const PAUSE_STEPS_MAX: usize = 3;

#[derive(Default)]
pub struct Courtesy {
    /// Every hash is the same work, so a slower one has waited for a core.
    fastest: Mutex<Option<Duration>>,
}

impl Courtesy {
    /// How long a thread should rest after a hash that took this long. `in_flight` counts that hash too.
    pub fn pause_after(&self, took: Duration, in_flight: usize) -> Duration {
        let mut known = self.fastest.lock();
        let fastest = known.map_or(took, |fastest| fastest.min(took));
        *known = Some(fastest);
        let longest = PAUSE_STEP * in_flight.min(PAUSE_STEPS_MAX) as u32;
        (took.saturating_sub(fastest) * PAUSE_PER_WAIT).min(longest)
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
    fn more_logins_allow_a_longer_pause_up_to_a_bound() {
        let courtesy = Courtesy::default();
        assert_eq!(courtesy.pause_after(Duration::from_millis(15), 100), Duration::ZERO);
        let pause_ms = |in_flight| courtesy.pause_after(Duration::from_secs(5), in_flight).as_millis();
        assert_eq!([1, 2, 3, 100].map(pause_ms), [150, 300, 450, 450]);
    }
}
