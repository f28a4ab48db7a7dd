//! Records latencies, errors and gaps of the calls in a window, in constant memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use agora_workload::latency::Latencies;
use anyhow::Result;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::driver::{Call, Client, Driver, Pace, Window};

const ERROR_KINDS_MAX: usize = 8;
/// Histograms are too large to give one to each client, and a single one would be contended.
const SHARDS: usize = 16;
/// Calls that begin this soon after a kill are attributed to it.
const AFTERMATH_US: u64 = 1_000_000;
const NEVER: u64 = u64::MAX;

/// Counts by kind.
pub type Errors = BTreeMap<String, u64>;

/// Kinds beyond [`ERROR_KINDS_MAX`] are counted together.
pub fn count_error(errors: &mut Errors, kind: &str) {
    let fits = errors.len() < ERROR_KINDS_MAX || errors.contains_key(kind);
    *errors.entry(if fits { kind } else { "others" }.to_owned()).or_default() += 1;
}

pub fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

pub struct Outcome {
    pub latencies: Latencies,
    pub checkouts: Latencies,
    pub errors: Errors,
    /// The longest time without a success.
    pub max_gap_us: u64,
    /// Shorter than the window after an interruption; longer if an open loop had a backlog.
    pub measured: Duration,
}

impl Outcome {
    pub fn per_second(&self, calls: u64) -> f64 {
        if self.measured.is_zero() { 0.0 } else { calls as f64 / self.measured.as_secs_f64() }
    }
}

/// Can be read while the clients run. Points in time are relative to the end of the warm-up.
pub struct Recorder {
    pub window: Window,
    pace: Pace,
    shards: Vec<Mutex<Latencies>>,
    checkouts: Mutex<Latencies>,
    errors: Mutex<Errors>,
    successes: AtomicU64,
    last_success_us: AtomicU64,
    max_gap_us: AtomicU64,
    killed_us: AtomicU64,
    recovery_us: AtomicU64,
    slowest_us: AtomicU64,
}

impl Recorder {
    /// The warm-up begins now.
    pub fn new(pace: Pace, warmup: Duration, length: Duration) -> Result<Arc<Self>> {
        Ok(Arc::new(Recorder {
            shards: (0..SHARDS).map(|_| Latencies::new().map(Mutex::new)).collect::<Result<_>>()?,
            window: Window::from_now(warmup, length),
            pace,
            checkouts: Latencies::new()?.into(),
            errors: Mutex::default(),
            successes: 0.into(),
            last_success_us: 0.into(),
            max_gap_us: 0.into(),
            killed_us: NEVER.into(),
            recovery_us: NEVER.into(),
            slowest_us: 0.into(),
        }))
    }

    /// Drives the clients to the end of the window, or until `stop`.
    pub async fn run(
        self: &Arc<Self>,
        clients: Vec<Box<dyn Client>>,
        stop: &CancellationToken,
    ) -> Result<Outcome> {
        let recorder = Arc::clone(self);
        let observer = Arc::new(move |call: &Call| recorder.record(call));
        let mut driver = Driver::start(clients, self.pace.clone(), self.window, observer)?;
        stop.run_until_cancelled(driver.join()).await.transpose()?;
        driver.abort().await;
        self.finish(Instant::now())
    }

    pub fn successes(&self) -> u64 {
        self.successes.load(Relaxed)
    }

    pub(crate) fn mark_kill(&self, at: Instant) {
        self.killed_us.store(self.offset_us(at), Relaxed);
    }

    /// From the kill to the first success of a call that began after it.
    pub(crate) fn recovery_us(&self) -> Option<u64> {
        Some(self.recovery_us.load(Relaxed)).filter(|us| *us != NEVER)
    }

    /// The highest latency around the kill. In a mixed workload, the first success may not have needed the
    /// victim.
    pub fn slowest_us(&self) -> u64 {
        self.slowest_us.load(Relaxed)
    }

    fn record(&self, call: &Call) {
        match &call.result {
            // A call that ends after the window counts, or the slowest would be missing.
            Ok(()) if call.began >= self.window.start => self.record_success(call),
            // Even if it began during the warm-up, it kept its client out of the measurement.
            Err(failure) if call.ended >= self.window.start => {
                count_error(&mut self.errors.lock(), &failure.kind)
            }
            _ => {}
        }
    }

    fn record_success(&self, &Call { client, began, ended, checkout, .. }: &Call) {
        if let Some(latency) = checkout {
            self.checkouts.lock().record(latency);
        }
        self.shards[client % SHARDS].lock().record(ended - began);
        self.successes.fetch_add(1, Relaxed);
        // A closed loop stops calling at the end, so later silence is no gap. An open one works off its
        // backlog.
        self.close_gap(if matches!(self.pace, Pace::Open(_)) { ended } else { ended.min(self.window.end) });
        let killed = self.killed_us.load(Relaxed);
        if killed == NEVER {
            return;
        }
        let (began_us, ended_us) = (self.offset_us(began), self.offset_us(ended));
        if ended_us >= killed && began_us < killed + AFTERMATH_US {
            self.slowest_us.fetch_max(micros(ended - began), Relaxed);
        }
        if began_us >= killed {
            self.recovery_us.fetch_min(ended_us.saturating_sub(killed), Relaxed);
        }
    }

    fn close_gap(&self, at: Instant) {
        let now = self.offset_us(at);
        let last = self.last_success_us.fetch_max(now, Relaxed);
        self.max_gap_us.fetch_max(now.saturating_sub(last), Relaxed);
    }

    fn offset_us(&self, at: Instant) -> u64 {
        micros(at.saturating_duration_since(self.window.start))
    }

    fn finish(&self, now: Instant) -> Result<Outcome> {
        self.close_gap(now.min(self.window.end));
        let mut latencies = Latencies::new()?;
        self.shards.iter().for_each(|shard| latencies.add(&shard.lock()));
        Ok(Outcome {
            latencies,
            checkouts: self.checkouts.lock().clone(),
            errors: self.errors.lock().clone(),
            max_gap_us: self.max_gap_us.load(Relaxed),
            measured: Duration::from_micros(self.last_success_us.load(Relaxed)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Recorder {
        fn closed() -> Arc<Self> {
            Recorder::new(Pace::Closed, Duration::ZERO, Duration::from_secs(3)).unwrap()
        }

        fn at(&self, ms: u64) -> Instant {
            self.window.start + Duration::from_millis(ms)
        }

        fn succeed(&self, calls: &[(u64, u64)]) {
            for &(began, ended) in calls {
                self.record(&Call {
                    checkout: None,
                    client: 0,
                    began: self.at(began),
                    ended: self.at(ended),
                    result: Ok(()),
                });
            }
        }
    }

    #[test]
    fn gaps_count_from_the_start_to_the_end_and_no_further() {
        let gap_us = |calls: &[(u64, u64)], until| {
            let recorder = Recorder::closed();
            recorder.succeed(calls);
            assert_eq!(recorder.successes(), calls.len() as u64);
            recorder.finish(recorder.at(until)).unwrap().max_gap_us
        };
        assert_eq!(gap_us(&[(400, 500), (500, 600)], 700), 500_000);
        assert_eq!(gap_us(&[(50, 100), (50, 90)], 1_000), 900_000);
        let straggler: Vec<_> = (1..=30).map(|n| (100 * n - 1, 100 * n)).chain([(2_000, 9_000)]).collect();
        assert_eq!(gap_us(&straggler, 9_000), 100_000);
    }

    #[test]
    fn recovery_needs_a_call_that_began_after_the_kill() {
        let recorder = Recorder::closed();
        recorder.succeed(&[(10, 20)]);
        recorder.mark_kill(recorder.at(30));
        recorder.succeed(&[(25, 40)]);
        assert_eq!(recorder.recovery_us(), None);
        recorder.succeed(&[(35, 90), (36, 95), (28, 228), (1_030, 2_000)]);
        assert_eq!(recorder.recovery_us(), Some(60_000));
        assert_eq!(recorder.slowest_us(), 200_000, "a call that began a second later is unrelated");
    }

    #[test]
    fn error_kinds_are_bounded() {
        let mut errors = Errors::new();
        (0..100).for_each(|n| count_error(&mut errors, &format!("kind {n}")));
        assert_eq!((errors.len(), errors.values().sum()), (ERROR_KINDS_MAX + 1, 100));
    }
}
