//! Latency histograms.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// Longer latencies saturate. It is far beyond every deadline.
const HIGHEST_US: u64 = 600_000_000;
/// Significant decimal digits.
const DIGITS: u8 = 3;

/// Latencies in microseconds, to three significant digits. Serialized as pairs of value and count.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(into = "Vec<(u64, u64)>", try_from = "Vec<(u64, u64)>")]
pub struct Latencies {
    histogram: Histogram<u64>,
}

impl Latencies {
    /// An empty histogram.
    ///
    /// # Errors
    /// The histogram can't be created.
    pub fn new() -> anyhow::Result<Self> {
        let histogram = Histogram::new_with_bounds(1, HIGHEST_US, DIGITS);
        Ok(Latencies { histogram: histogram.map_err(|error| anyhow::anyhow!("no histogram: {error}"))? })
    }

    /// Adds one call.
    pub fn record(&mut self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.histogram.saturating_record(us.max(1));
    }

    /// Merges another histogram into this one.
    pub fn add(&mut self, other: &Latencies) {
        // Fails only if the other one had wider bounds; all have the same.
        self.histogram.add(&other.histogram).ok();
    }

    /// The number of calls.
    pub fn count(&self) -> u64 {
        self.histogram.len()
    }

    /// The mean latency.
    pub fn mean_us(&self) -> f64 {
        self.histogram.mean()
    }

    /// The latency at this quantile, or 0 without any calls.
    pub fn quantile_us(&self, share: f64) -> u64 {
        self.histogram.value_at_quantile(share)
    }

    /// The highest latency.
    pub fn max_us(&self) -> u64 {
        self.histogram.max()
    }
}

impl From<Latencies> for Vec<(u64, u64)> {
    fn from(latencies: Latencies) -> Self {
        let recorded = latencies.histogram.iter_recorded();
        recorded.map(|time| (time.value_iterated_to(), time.count_at_value())).collect()
    }
}

impl TryFrom<Vec<(u64, u64)>> for Latencies {
    type Error = anyhow::Error;

    fn try_from(times: Vec<(u64, u64)>) -> anyhow::Result<Self> {
        let mut latencies = Latencies::new()?;
        for (us, count) in times {
            latencies.histogram.saturating_record_n(us.max(1), count);
        }
        Ok(latencies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_histograms_give_mean_quantiles_and_maximum() {
        let mut some = Latencies::new().unwrap();
        let mut others = Latencies::new().unwrap();
        for ms in 1..=50 {
            some.record(Duration::from_millis(ms));
            others.record(Duration::from_millis(50 + ms));
        }
        some.add(&others);
        let near = |value: f64, expected: f64| (value - expected).abs() < expected * 0.01;
        assert_eq!(some.count(), 100);
        assert!(near(some.mean_us(), 50_500.0), "{}", some.mean_us());
        assert!(near(some.quantile_us(0.5) as f64, 50_000.0));
        assert!(near(some.quantile_us(0.99) as f64, 99_000.0));
        assert!(near(some.max_us() as f64, 100_000.0));
    }

    #[test]
    fn an_empty_histogram_gives_zero_and_huge_values_saturate() {
        let mut none = Latencies::new().unwrap();
        assert_eq!((none.quantile_us(0.99), none.max_us()), (0, 0));
        none.record(Duration::from_secs(1_000_000));
        assert_eq!(none.count(), 1);
    }
    #[test]
    fn serialization_preserves_all_figures() {
        let mut latencies = Latencies::new().unwrap();
        (1..5_000).for_each(|n| latencies.record(Duration::from_micros(n * n)));
        let json = serde_json::to_string(&latencies).unwrap();
        let again: Latencies = serde_json::from_str(&json).unwrap();
        let figures = |of: &Latencies| {
            let quantiles = [0.0, 0.5, 0.99, 0.999].map(|share| of.quantile_us(share));
            (of.count(), of.max_us(), quantiles, of.mean_us().to_bits())
        };
        assert_eq!(figures(&again), figures(&latencies));
    }
}
