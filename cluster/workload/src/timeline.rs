//! Throughput, the longest gap and the slowest call around a failure.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::gaps::Gaps;
use crate::shoppers::Sample;

const BIN_MS: u32 = 25;
/// The window around the failure.
const BEFORE: Duration = Duration::from_millis(1_000);
const AFTER: Duration = Duration::from_millis(2_000);
/// Gaps and calls that begin this soon after the failure are attributed to it.
const AFTERMATH: Duration = Duration::from_millis(1_000);

/// Times are in milliseconds relative to the failure, or to the midpoint of a run without one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Timeline {
    /// The width of a bucket.
    pub bin_ms: u32,
    /// The start of the first bucket.
    pub from_ms: f64,
    /// Successful calls in each bucket.
    pub successes: Vec<u32>,
    /// Start and end of the longest gap that began within a second of the failure, while most clients were
    /// active.
    pub gap: (f64, f64),
    /// The highest latency of a call in flight during that second, excluding account creation and login. It
    /// reveals failures that stall only some clients or functions, and so leave no gap.
    #[serde(default)]
    pub slowest_call_ms: f64,
}

impl Timeline {
    /// Builds the timeline of a run. Most clients must be active up to `until`.
    pub fn around(samples: &[Sample], began: Instant, failure: Instant, until: Instant) -> Self {
        let ends = ends(samples);
        let from = failure.checked_sub(BEFORE).map_or(began, |from| from.max(began));
        let to = ends.last().copied().unwrap_or(from).min(failure + AFTER).max(from);
        let bin = |at: Instant| (at.duration_since(from).as_millis() / u128::from(BIN_MS)) as usize;
        // A partial last bucket would look like a dip.
        let mut successes = vec![0; bin(to)];
        for end in ends.iter().filter(|end| **end >= from) {
            if let Some(count) = successes.get_mut(bin(*end)) {
                *count += 1;
            }
        }
        let after = |at: Instant| match at.checked_duration_since(failure) {
            Some(after) => ms(after),
            None => -ms(failure - at),
        };
        let next = ends.iter().copied().find(|end| *end >= failure + AFTERMATH);
        let gap = Gaps::new(ends, failure, next.map_or(until, |next| next.min(until))).longest();
        Timeline {
            bin_ms: BIN_MS,
            from_ms: after(from),
            successes,
            gap: (after(gap.from), after(gap.to)),
            slowest_call_ms: ms(slowest_call(samples, failure)),
        }
    }

    /// The length of the gap.
    pub fn gap_ms(&self) -> f64 {
        rounded(self.gap.1 - self.gap.0)
    }
}

/// The longest time without a success in this interval, whatever the cause.
pub fn longest_gap_ms(samples: &[Sample], from: Instant, until: Instant) -> f64 {
    ms(Gaps::new(ends(samples), from, until).longest().length())
}

fn ms(time: Duration) -> f64 {
    rounded(time.as_secs_f64() * 1000.0)
}

/// The completion times of successful calls, ascending.
fn ends(samples: &[Sample]) -> Vec<Instant> {
    let successes = samples.iter().filter(|sample| sample.error.is_none()).map(|sample| sample.ended);
    let mut ends: Vec<Instant> = successes.collect();
    ends.sort_unstable();
    ends
}

fn slowest_call(samples: &[Sample], failure: Instant) -> Duration {
    let was_in_flight =
        |sample: &&Sample| sample.ended >= failure && sample.ended < failure + AFTERMATH + sample.took;
    let calls = samples.iter().filter(|sample| !sample.function.may_hash_password());
    calls.filter(was_in_flight).map(|sample| sample.took).max().unwrap_or_default()
}

/// To three decimals, as reports store figures.
pub fn rounded(value: f64) -> f64 {
    if value.is_finite() { (value * 1000.0).round() / 1000.0 } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shoppers::Function;

    #[test]
    fn the_gap_is_the_longest_time_after_the_failure_without_an_answer() {
        let began = Instant::now();
        let at = |ms: u64| began + Duration::from_millis(ms);
        let sample = |ms: u64| Sample {
            function: Function::SearchItems,
            took: Duration::from_millis(1),
            ended: at(ms),
            error: None,
        };
        // The longer gap before the failure must not count.
        let samples = [10, 1_500, 1_510, 1_590, 1_600].map(sample);
        let timeline = Timeline::around(&samples, began, at(1_505), at(1_595));
        assert_eq!(timeline.gap, (5.0, 85.0));
        assert_eq!(timeline.gap_ms(), 80.0);
        assert_eq!(timeline.from_ms, -1_000.0);
        assert_eq!(timeline.successes.iter().sum::<u32>(), 2, "the last bucket is not whole and not shown");
        assert_eq!(timeline.successes.len(), (1_600 - 505) / 25);
    }

    fn searches(began: Instant, from_to_ms: &[(u64, u64)]) -> Vec<Sample> {
        let search = |&(from, to): &(u64, u64)| Sample {
            function: Function::SearchItems,
            took: Duration::from_millis(to - from),
            ended: began + Duration::from_millis(to),
            error: None,
        };
        from_to_ms.iter().map(search).collect()
    }

    #[test]
    fn a_late_gap_is_not_attributed_to_the_failure() {
        let began = Instant::now();
        let until = began + Duration::from_secs(5);
        let samples = searches(began, &[(0, 400), (400, 900), (900, 1_600), (1_600, 5_000)]);
        let timeline = Timeline::around(&samples, began, began, until);
        assert_eq!(timeline.gap, (900.0, 1_600.0), "one that begins in time counts as a whole");
        assert_eq!(timeline.slowest_call_ms, 700.0);
        assert_eq!(longest_gap_ms(&samples, began, until), 3_400.0);
    }

    #[test]
    fn one_stalled_client_shows_as_the_slowest_call() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let others = (0..200).map(|n| (10 * n, 10 * n + 10));
        // The first call ends before the failure.
        let calls: Vec<_> = [(0, 499), (499, 800)].into_iter().chain(others).collect();
        let timeline = Timeline::around(&searches(began, &calls), began, at(500), at(2_000));
        assert_eq!((timeline.gap_ms(), timeline.slowest_call_ms), (10.0, 301.0));
    }

    #[test]
    fn a_run_without_successes_has_no_buckets() {
        let began = Instant::now();
        let timeline = Timeline::around(&[], began, began, began + Duration::from_secs(1));
        assert_eq!((timeline.successes.len(), timeline.gap_ms()), (0, 1_000.0), "all of it is a gap");
    }
}
