//! Classifies the calls at one offered rate.

use std::time::{Duration, Instant};

use agora_workload::latency::Latencies;
use anyhow::Result;
use serde::Serialize;

use crate::host;
use crate::report::stats::round;

/// A success counts as goodput only within this time of its scheduled start.
const DEADLINE: Duration = Duration::from_secs(1);

#[derive(Debug, Default, Serialize)]
pub struct Step {
    /// The offered load divided by the capacity.
    pub multiple: f64,
    pub offered_per_s: f64,
    pub goodput_per_s: f64,
    /// Latency of the goodput, from the scheduled time.
    pub p50_us: u64,
    pub p99_us: u64,
    /// Responses 429 and 503.
    pub refused_per_s: f64,
    /// Latency of refusals, from the send time.
    pub refused_p50_us: u64,
    pub refused_p99_us: u64,
    /// Successes after the deadline.
    pub late: u64,
    pub failed: u64,
    /// Late and failed calls, as a share of all that are not goodput.
    pub untold_share: f64,
    /// The generator's lag in sending. It is as late in reading responses.
    pub behind_p50_us: u64,
    pub behind_p99_us: u64,
    /// The generator's share of this machine's CPUs.
    pub callers_share: f64,
    /// Goodput divided by the highest of all steps, once that is known.
    pub share_of_peak: f64,
}

/// The calls of one or more rounds at one rate.
pub struct Tally {
    good: Latencies,
    refused: Latencies,
    lag: Latencies,
    late: u64,
    failed: u64,
    /// The measured time.
    pub length: Duration,
    /// From the first call of the warm-up to the last response.
    pub wall_time: Duration,
    /// Of the generator, during `wall_time`.
    pub cpu_time: Duration,
}

impl Tally {
    pub fn new() -> Result<Self> {
        let (good, refused, lag) = (Latencies::new()?, Latencies::new()?, Latencies::new()?);
        let [length, wall_time, cpu_time] = [Duration::ZERO; 3];
        Ok(Tally { good, refused, lag, late: 0, failed: 0, length, wall_time, cpu_time })
    }

    pub fn merge(&mut self, other: &Tally) {
        self.good.add(&other.good);
        self.refused.add(&other.refused);
        self.lag.add(&other.lag);
        self.late += other.late;
        self.failed += other.failed;
        self.length += other.length;
        self.wall_time += other.wall_time;
        self.cpu_time += other.cpu_time;
    }

    /// Counts a call that has just ended, given its status and send time.
    pub fn add(&mut self, due: Instant, response: Option<(u16, Instant)>) {
        let now = Instant::now();
        if let Some((_, sent)) = response {
            self.lag.record(sent.saturating_duration_since(due));
        }
        match response {
            Some((200..300, _)) if now - due <= DEADLINE => self.good.record(now - due),
            Some((200..300, _)) => self.late += 1,
            Some((429 | 503, sent)) => self.refused.record(now - sent),
            _ => self.failed += 1,
        }
    }

    pub fn step(&self, multiple: f64) -> Step {
        let per_second = |count: u64| round(count as f64 / self.length.as_secs_f64(), 1);
        let excess = self.late + self.failed + self.refused.count();
        Step {
            multiple,
            offered_per_s: per_second(self.good.count() + excess),
            goodput_per_s: per_second(self.good.count()),
            p50_us: self.good.quantile_us(0.5),
            p99_us: self.good.quantile_us(0.99),
            refused_per_s: per_second(self.refused.count()),
            refused_p50_us: self.refused.quantile_us(0.5),
            refused_p99_us: self.refused.quantile_us(0.99),
            late: self.late,
            failed: self.failed,
            untold_share: round((self.late + self.failed) as f64 / excess.max(1) as f64, 3),
            behind_p50_us: self.lag.quantile_us(0.5),
            behind_p99_us: self.lag.quantile_us(0.99),
            callers_share: round(self.cpu_time.div_duration_f64(self.wall_time) / host::cpus() as f64, 3),
            share_of_peak: 0.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_classified_by_status_and_deadline() {
        let mut tally = Tally::new().unwrap();
        let long_ago = Instant::now().checked_sub(2 * DEADLINE).unwrap();
        // In the future, so that a stall of this thread makes no response late.
        let soon = Instant::now() + Duration::from_secs(60);
        tally.add(soon, Some((200, soon)));
        tally.add(soon, Some((201, soon)));
        tally.add(long_ago, Some((200, soon)));
        tally.add(long_ago, Some((503, soon)));
        tally.add(soon, Some((429, soon)));
        tally.add(soon, Some((504, soon)));
        tally.add(soon, None);
        (tally.length, tally.wall_time) = (Duration::from_secs(2), Duration::from_secs(4));
        tally.cpu_time = tally.wall_time;
        let step = tally.step(1.0);
        assert_eq!((step.offered_per_s, step.goodput_per_s, step.refused_per_s), (3.5, 1.0, 1.0));
        assert_eq!((step.late, step.failed, step.untold_share), (1, 2, 0.6));
        assert!(step.refused_p99_us < 1_000_000, "a refusal counts from when its call was sent: {step:?}");
        assert!(step.behind_p50_us < 1_000 && step.behind_p99_us > 1_900_000, "two were sent late: {step:?}");
        assert!((step.callers_share - 1.0 / host::cpus() as f64).abs() < 0.001, "{step:?}");
        let mut all = Tally::new().unwrap();
        all.merge(&tally);
        all.merge(&tally);
        let all = all.step(1.0);
        assert_eq!((all.offered_per_s, all.goodput_per_s, all.refused_per_s), (3.5, 1.0, 1.0));
        assert_eq!((all.late, all.failed, all.behind_p99_us), (2, 4, step.behind_p99_us));
        assert_eq!(all.callers_share, step.callers_share);
    }
}
