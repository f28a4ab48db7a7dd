//! Guards the timestamps of log entries against a leader with a skewed clock.
//!
//! Log time never decreases, so a clock set an hour ahead would expire every reservation at once, and then
//! none for an hour. Keepalive replies therefore carry the peer's clock. A leader that is far from the latest
//! time that a majority of *all* voters has reached uses that time instead.
//!
//! With samples from all voters this is the median. With fewer it is earlier, which is the safe direction: it
//! only delays expiry, whereas early expiry cannot be undone.

use std::time::Duration;

use tokio::time::Instant;

/// Tolerated skew: above the message latency, and too small for users to notice.
const TOLERANCE_MS: u64 = 1000;
const SAMPLE_TTL: Duration = Duration::from_secs(30);

/// A reading of a peer's wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockSample {
    pub(crate) clock_ms: u64,
    pub(crate) at: Instant,
}

impl ClockSample {
    /// Extrapolates the peer's clock by monotonic time. `None` once the sample has expired.
    pub(crate) fn now_ms(&self) -> Option<u64> {
        let since = self.at.elapsed();
        let passed = u64::try_from(since.as_millis()).ok()?;
        (since <= SAMPLE_TTL).then(|| self.clock_ms.saturating_add(passed))
    }
}

/// The wall time to use, given the local clock and those of the sampled peers.
pub fn agreed_ms(own: u64, peers: impl Iterator<Item = u64>, voters: usize) -> u64 {
    let mut all: Vec<u64> = peers.chain([own]).collect();
    all.sort_unstable();
    let majority = voters / 2 + 1;
    match all.get(all.len().saturating_sub(majority)) {
        Some(agreed) if agreed.abs_diff(own) > TOLERANCE_MS => *agreed,
        _ => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    /// With samples from all voters.
    fn agreed(own: u64, peers: &[u64]) -> u64 {
        agreed_ms(own, peers.iter().copied(), peers.len() + 1)
    }

    #[test]
    fn a_clock_near_the_median_is_used() {
        let own = 10 * HOUR;
        assert_eq!(agreed(own, &[own + 3, own - 900, own + HOUR, own - HOUR]), own);
        assert_eq!(agreed(own, &[own + 900, own + 950]), own);
    }

    #[test]
    fn a_skewed_clock_is_replaced_by_the_median() {
        let right = 10 * HOUR;
        for wrong in [right + HOUR, right - HOUR, 0, u64::MAX] {
            assert_eq!(agreed(wrong, &[right, right + 5]), if wrong > right { right + 5 } else { right });
            let middle = agreed(wrong, &[right, right + 5, right - 5, wrong]);
            assert!(middle.abs_diff(right) <= 5, "{middle}");
        }
    }

    #[test]
    fn a_tie_picks_the_earlier_time() {
        assert_eq!(agreed(HOUR, &[]), HOUR);
        assert_eq!((agreed(HOUR, &[9 * HOUR]), agreed(9 * HOUR, &[HOUR])), (HOUR, HOUR));
        assert_eq!(agreed(HOUR, &[HOUR + 5, 9 * HOUR, 9 * HOUR]), HOUR);
        assert_eq!(agreed(9 * HOUR, &[HOUR + 5, HOUR, 9 * HOUR]), HOUR + 5);
    }

    #[test]
    fn a_minority_cannot_advance_time_while_others_are_down() {
        let of_five = |own, peers: &[u64]| agreed_ms(own, peers.iter().copied(), 5);
        assert_eq!(of_five(HOUR, &[9 * HOUR, 9 * HOUR]), HOUR);
        assert_eq!(of_five(9 * HOUR, &[HOUR, 9 * HOUR]), HOUR);
        assert_eq!(of_five(9 * HOUR, &[HOUR, HOUR + 5, 9 * HOUR]), HOUR + 5);
        assert_eq!(of_five(9 * HOUR, &[HOUR, HOUR + 5, HOUR + 9, 9 * HOUR]), HOUR + 9);
    }

    #[test]
    fn samples_are_extrapolated_until_they_expire() {
        let sample = ClockSample { clock_ms: HOUR, at: Instant::now() };
        assert!(sample.now_ms().is_some_and(|now| (HOUR..HOUR + 30_000).contains(&now)));
        if let Some(long_ago) = Instant::now().checked_sub(SAMPLE_TTL * 2) {
            assert_eq!(ClockSample { clock_ms: HOUR, at: long_ago }.now_ms(), None);
        }
    }
}
