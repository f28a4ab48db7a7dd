//! The result of `bench soak`.

use std::fmt;
use std::time::Duration;

use agora_admin::out::bytes;
use serde::Serialize;

use super::sample::{Metric, Observations, Phase, Sample, SoakArgs};
use super::verdict::Verdict;
use crate::report::ms;
use crate::runner::recorder::Outcome;

#[derive(Serialize)]
pub struct Report {
    down: String,
    clients: u32,
    writes: u64,
    ops_per_s: f64,
    errors: u64,
    max_gap_us: u64,
    memory_bytes_most: u64,
    disk_bytes_most: u64,
    log_slots_most: u64,
    memory_bytes_per_write: f64,
    disk_bytes_per_write: f64,
    caught_up_s: Option<f64>,
    took_state: bool,
    replicas_equal: usize,
    pub verdict: Verdict,
    samples: Vec<Sample>,
}

impl Report {
    pub fn new(args: &SoakArgs, observed: Observations, outcome: &Outcome) -> Self {
        let verdict = Verdict::of(args, &observed, &outcome.errors);
        let Observations { samples, back_after, took_state, replicas, .. } = observed;
        let peak = |metric: Metric| samples.iter().map(|sample| sample.max(metric)).max().unwrap_or(0);
        Report {
            down: args.down.clone(),
            clients: args.clients,
            writes: outcome.latencies.count(),
            ops_per_s: outcome.per_second(outcome.latencies.count()).round(),
            errors: outcome.errors.values().sum(),
            max_gap_us: outcome.max_gap_us,
            memory_bytes_most: peak(|node| node.memory_bytes),
            disk_bytes_most: peak(|node| node.disk_bytes),
            log_slots_most: peak(|node| node.log_slots),
            memory_bytes_per_write: growth(&samples, args.time, |node| node.memory_bytes),
            disk_bytes_per_write: growth(&samples, args.time, |node| node.disk_bytes),
            caught_up_s: back_after.map(|after| after.as_secs_f64()),
            took_state,
            replicas_equal: replicas.unwrap_or(0),
            verdict,
            samples,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { down, writes, clients, ops_per_s, errors, log_slots_most, verdict, .. } = self;
        let [memory, disk] = [self.memory_bytes_most, self.disk_bytes_most].map(bytes);
        let gap = ms(self.max_gap_us, 0);
        let source = if self.took_state { "a snapshot" } else { "its peers' logs" };
        write!(
            f,
            "{writes} writes with {clients} clients, {ops_per_s} /s, {errors} errors, longest gap {gap}; \
             at most {memory} of memory and {disk} of disk per node, {log_slots_most} slots of log\n\
             {:.0} bytes of memory and {:.0} of disk added per write in the second half of the run\n\
             {down} caught up from {source}\n{}",
            self.memory_bytes_per_write,
            self.disk_bytes_per_write,
            verdict.text(),
        )
    }
}

/// Growth per write of the largest node during the second half of the downtime.
fn growth(samples: &[Sample], downtime: Duration, metric: Metric) -> f64 {
    let half = downtime.as_secs_f64() / 2.0;
    let is_in = |sample: &&Sample| sample.phase == Phase::Down && sample.at_s >= half;
    let mut second_half = samples.iter().filter(is_in);
    let Some(first) = second_half.next() else { return 0.0 };
    let last = second_half.next_back().unwrap_or(first);
    let writes = last.writes.saturating_sub(first.writes).max(1);
    (last.max(metric) as f64 - first.max(metric) as f64) / writes as f64
}

#[cfg(test)]
mod tests {
    use super::super::sample::Usage;
    use super::Phase::*;
    use super::*;

    #[test]
    fn growth_covers_only_the_second_half_of_the_downtime() {
        let sample = |phase, at_s, writes, memory| {
            let nodes = vec![Usage { memory_bytes: Some(memory), ..Usage::default() }];
            Sample { phase, at_s, writes, nodes }
        };
        let samples = [
            sample(Down, 0.0, 0, 0),
            sample(Down, 5.0, 100, 9000),
            sample(Down, 8.0, 150, 9500),
            sample(Down, 10.0, 200, 9800),
            sample(CatchingUp, 11.0, 250, 50_000),
            sample(Back, 12.0, 300, 40_000),
        ];
        let growth = |samples| growth(samples, Duration::from_secs(10), |node| node.memory_bytes);
        assert_eq!((growth(&samples), growth(&samples[..1])), (8.0, 0.0));
    }
}
