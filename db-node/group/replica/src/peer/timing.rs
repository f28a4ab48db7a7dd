//! Timers that follow the measured round-trip time. Safety depends on none of them.

use std::collections::VecDeque;
use std::time::Duration;

const HEARTBEAT: Duration = Duration::from_millis(50);
/// A peer is suspected after this many heartbeat intervals and round trips.
const MISSED_HEARTBEATS: u32 = 5;
const MISSED_ROUND_TRIPS: u32 = 4;
const SAMPLES: usize = 8;
/// A longer sample measures an outage, not a path.
const SAMPLE_MAX: Duration = Duration::from_millis(500);
/// Below this, disk and CPU dominate the latency, and more batches would only add work.
const PACED_FROM: Duration = Duration::from_millis(4);
const BATCHES_PER_ROUND_TRIP: u32 = 8;

/// Overrides of the timers. A field that is `None` is measured or derived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    /// The round-trip time between members.
    pub rtt: Option<Duration>,
    /// The interval between heartbeats.
    pub heartbeat: Option<Duration>,
    /// The silence after which a leader or sequencer is suspected.
    pub failure_timeout: Option<Duration>,
}

/// The timers in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timers {
    /// Without queueing delay.
    pub rtt: Duration,
    pub heartbeat: Duration,
    pub failure_timeout: Duration,
}

/// The latest round trips to one peer.
#[derive(Debug, Default)]
pub(super) struct RttSamples(VecDeque<Duration>);

impl RttSamples {
    pub(super) fn add(&mut self, sample: Duration) {
        self.0.truncate(SAMPLES - 1);
        self.0.push_front(sample.min(SAMPLE_MAX));
    }

    pub(super) fn timers(&self, timing: Timing) -> Timers {
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable();
        let at = |rank: usize| timing.rtt.or(sorted.get(rank).copied()).unwrap_or_default();
        // The second longest follows congestion and ignores a single pause.
        let (rtt, loaded_rtt) = (at(0), at(sorted.len().saturating_sub(2)));
        let heartbeat = timing.heartbeat.unwrap_or(HEARTBEAT);
        let derived = heartbeat * MISSED_HEARTBEATS + loaded_rtt * MISSED_ROUND_TRIPS;
        Timers { rtt, heartbeat, failure_timeout: timing.failure_timeout.unwrap_or(derived) }
    }
}

/// How batches are pipelined. Without a gap, a burst would fill the window with batches of one request, and all later requests
/// would wait a whole round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pacing {
    /// Batches in flight, at most.
    pub window: usize,
    /// Between two batches in flight.
    pub gap: Duration,
}

impl Pacing {
    pub const WINDOW_MAX: usize = 16;
    pub const WINDOW_MIN: usize = 4;
}

impl Timers {
    pub fn pacing(self) -> Pacing {
        match self.rtt < PACED_FROM {
            true => Pacing { window: Pacing::WINDOW_MIN, gap: Duration::ZERO },
            false => Pacing { window: Pacing::WINDOW_MAX, gap: self.rtt / BATCHES_PER_ROUND_TRIP },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timers_ms(samples_ms: &[u64], timing: Timing) -> [u128; 3] {
        let mut samples = RttSamples::default();
        samples_ms.iter().for_each(|ms| samples.add(Duration::from_millis(*ms)));
        let timers = samples.timers(timing);
        [timers.rtt, timers.heartbeat, timers.failure_timeout].map(|timer| timer.as_millis())
    }

    #[test]
    fn timers_follow_the_path_and_congestion_but_not_a_single_pause() {
        let measured = |samples: &[u64]| timers_ms(samples, Timing::default());
        assert_eq!(measured(&[]), [0, 50, 250]);
        assert_eq!(measured(&[10, 10, 3000, 10]), [10, 50, 290]);
        assert_eq!(measured(&[10, 100, 120, 10]), [10, 50, 650]);
        assert_eq!(measured(&[1, 80, 80, 80, 80, 80, 80, 80, 80]), [80, 50, 570]);
    }

    #[test]
    fn overrides_replace_measurements() {
        let ms = |ms| Some(Duration::from_millis(ms));
        let timing = Timing { rtt: ms(30), heartbeat: ms(100), failure_timeout: None };
        assert_eq!(timers_ms(&[1, 1], timing), [30, 100, 620]);
        assert_eq!(timers_ms(&[1, 1], Timing { failure_timeout: ms(5000), ..timing }), [30, 100, 5000]);
    }
}
