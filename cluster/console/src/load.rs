//! The demo's simulated customers, and traffic as they see it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_workload::latency::Latencies;
use agora_workload::shoppers::{Sample, Shop, Shopper};
use parking_lot::Mutex;
use tokio::sync::{RwLock, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::board::{Board, Point, now_ms};
use crate::events::Tone;

/// The maximum number of simulated customers.
pub const CUSTOMERS_MAX: u16 = 64;
const THINK_TIME_MAX: Duration = Duration::from_millis(40);
/// Spreads out the sign-ups, which run Argon2.
const ARRIVAL_INTERVAL: Duration = Duration::from_millis(60);
const SCRIPT_CALLS: usize = 1_000;
/// Twenty seconds at the highest load: more than a scenario takes.
const SAMPLES_MAX: usize = 64_000;
const POINT_INTERVAL: Duration = Duration::from_secs(1);

pub struct Load {
    pub customers: watch::Sender<u16>,
    /// Each call holds it for reading, so a writer pauses the customers.
    pub turn: RwLock<()>,
    /// Each with the time it was recorded, in order.
    samples: Mutex<VecDeque<(Instant, Sample)>>,
}

impl Load {
    pub fn new(customers: u16) -> Self {
        Load { customers: watch::Sender::new(customers), turn: RwLock::default(), samples: Mutex::default() }
    }

    pub async fn run(self: Arc<Self>, shop: Shop, board: Arc<Board>) {
        // Keeps the monitor polling, so that every dip in the traffic has its events.
        let _watching = board.subscribe();
        let customer = |index| Arc::clone(&self).customer(index, shop.clone());
        let mut customers: JoinSet<_> = (0..CUSTOMERS_MAX).map(customer).collect();
        let failure = tokio::select! {
            Some(Ok(Err(error))) = customers.join_next() => error,
            Err(error) = self.plot(&board) => error,
        };
        board.log(Tone::Alarm, format!("The load has stopped: {failure}."));
    }

    /// The calls that ended in this interval.
    pub fn samples(&self, from: Instant, until: Instant) -> Vec<Sample> {
        let samples = self.samples.lock();
        let [first, end] = [from, until].map(|bound| samples.partition_point(|(at, _)| *at < bound));
        samples.range(first..end).map(|(_, sample)| sample.clone()).collect()
    }

    /// One in four sells. The first seller and the first buyer use the first frontends, which scenario 2 kills.
    async fn customer(self: Arc<Self>, index: u16, shop: Shop) -> anyhow::Result<()> {
        let (mut wanted, n) = (self.customers.subscribe(), usize::from(index));
        wanted.wait_for(|customers| index < *customers).await?;
        sleep(ARRIVAL_INTERVAL * u32::from(index)).await;
        let mut shopper = match n % 4 {
            1 => Shopper::seller(&shop, n / 4, rand::random())?,
            _ => Shopper::buyer(&shop, n - (n + 2) / 4, rand::random())?,
        };
        loop {
            // A random length spreads out the logins, which run Argon2.
            shopper.plan(rand::random_range(SCRIPT_CALLS..2 * SCRIPT_CALLS));
            while index < *wanted.borrow() {
                let turn = self.turn.read().await;
                let Some(sample) = shopper.step().await else { break };
                drop(turn);
                let has_failed = sample.error.is_some();
                self.record(sample);
                sleep(THINK_TIME_MAX.mul_f64(rand::random())).await;
                if has_failed {
                    // The session and its cart are in doubt.
                    break;
                }
            }
            wanted.wait_for(|customers| index < *customers).await?;
        }
    }

    fn record(&self, sample: Sample) {
        let mut samples = self.samples.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((Instant::now(), sample));
    }

    async fn plot(&self, board: &Board) -> anyhow::Result<()> {
        let mut until = Instant::now();
        loop {
            sleep(POINT_INTERVAL).await;
            let from = std::mem::replace(&mut until, Instant::now());
            let (samples, mut served) = (self.samples(from, until), Latencies::new()?);
            samples
                .iter()
                .filter(|sample| sample.error.is_none())
                .for_each(|sample| served.record(sample.took));
            let quantile_ms = |share| (served.count() > 0).then(|| served.quantile_us(share) as f64 / 1e3);
            board.plot(Point {
                at: now_ms(),
                calls_per_s: served.count() as f64 / (until - from).as_secs_f64(),
                errors: samples.len() as u64 - served.count(),
                p50_ms: quantile_ms(0.5),
                p99_ms: quantile_ms(0.99),
            });
        }
    }
}
