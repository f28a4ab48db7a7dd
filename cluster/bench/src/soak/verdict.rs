//! The guarantees that a soak run checks.

use std::time::Duration;

use agora_admin::out::bytes;
use serde::Serialize;

use super::sample::{Metric, Observations, Phase, Sample, SoakArgs};
use crate::runner::recorder::Errors;

/// The log is truncated when the state has been made durable, which starts every two seconds and takes time.
const TRUNCATION_LAG_S: f64 = 5.0;
/// The footprint of an empty node, including the steps in which its files grow.
const BASE_DISK_BYTES: u64 = 64 << 20;
const BASE_MEMORY_BYTES: u64 = 256 << 20;
/// The most log that a node retains while it sends a snapshot.
const RETAINED_LOG_BYTES: u64 = 1 << 30;

#[derive(Serialize)]
pub struct Verdict {
    pub kept: bool,
    promises: Vec<Check>,
}

#[derive(Serialize)]
struct Check {
    promise: String,
    found: String,
    kept: bool,
}

impl Verdict {
    pub fn of(args: &SoakArgs, observed: &Observations, errors: &Errors) -> Self {
        let errors: Vec<_> = errors.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        let log_bytes = 2 * args.keep_log_bytes;
        let promises = vec![
            caught_up(args, observed.back_after),
            replicas_agree(observed),
            none_of(&errors, "all calls are answered", "all were", "failed calls: "),
            none_of(&observed.died, "no node exits unexpectedly", "none did", ""),
            log_is_truncated(args.keep_log, &observed.samples),
            is_bounded(observed, "disk", |node| node.disk_bytes, BASE_DISK_BYTES + log_bytes),
            is_bounded(observed, "memory", |node| node.memory_bytes, BASE_MEMORY_BYTES + log_bytes),
        ];
        Verdict { kept: promises.iter().all(|check| check.kept), promises }
    }

    pub fn text(&self) -> String {
        let line = |check: &Check| {
            let mark = if check.kept { "met" } else { "not met" };
            format!("{mark}: {}: {}", check.promise, check.found)
        };
        self.promises.iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

fn caught_up(args: &SoakArgs, after: Option<Duration>) -> Check {
    let (node, limit) = (&args.down, args.back_within.as_secs_f64());
    Check {
        promise: format!(
            "under load, {node} catches up, rejoins the roster and serves calls within {limit:.1} s"
        ),
        found: after.map_or("timed out".into(), |after| format!("after {:.1} s", after.as_secs_f64())),
        kept: after.is_some_and(|after| after <= args.back_within),
    }
}

fn replicas_agree(observed: &Observations) -> Check {
    let (found, kept) = match &observed.replicas {
        Ok(count) => (format!("{count} of {} do", observed.nodes), *count == observed.nodes),
        Err(why) => (why.clone(), false),
    };
    Check { promise: "all replicas agree at the end".into(), found, kept }
}

fn none_of(problems: &[String], guarantee: &str, if_none: &str, prefix: &str) -> Check {
    let found = if problems.is_empty() { if_none.into() } else { format!("{prefix}{}", problems.join(", ")) };
    Check { promise: guarantee.into(), found, kept: problems.is_empty() }
}

fn is_bounded(observed: &Observations, what: &str, metric: Metric, limit: u64) -> Check {
    let readings = observed.samples.iter().map(|sample| {
        let retains_log = observed.took_state && sample.phase != Phase::Down;
        (sample.max(metric), limit + if retains_log { RETAINED_LOG_BYTES } else { 0 })
    });
    let worst = readings.max_by_key(|&(used, allowed)| i128::from(used) - i128::from(allowed));
    let (used, allowed) = worst.unwrap_or((0, limit));
    Check {
        promise: format!("a node uses at most {} of {what}, however many writes it takes", bytes(limit)),
        found: format!("{} (limit {})", bytes(used), bytes(allowed)),
        kept: used <= allowed,
    }
}

/// A log may exceed its retention by an eighth, plus the slots since the last truncation. Catch-up is exempt,
/// because a snapshot transfer pins the log until the victim is back.
fn log_is_truncated(retention: u64, samples: &[Sample]) -> Check {
    let keep = retention + retention / 8;
    let mut worst = (0_u64, keep);
    for (index, sample) in samples.iter().enumerate() {
        let is_earlier = |earlier: &&Sample| {
            earlier.phase == sample.phase && earlier.at_s + TRUNCATION_LAG_S <= sample.at_s
        };
        let earlier = samples.iter().take(index).rfind(is_earlier);
        match sample.phase {
            Phase::Down => {}
            Phase::Back if earlier.is_some() => {}
            Phase::CatchingUp | Phase::Back => continue,
        }
        for node in &sample.nodes {
            let (Some(slots), Some(applied)) = (node.log_slots, node.applied) else { continue };
            let before = earlier.and_then(|earlier| earlier.of(&node.node)?.applied).unwrap_or(0);
            let allowed = keep + applied.saturating_sub(before);
            if slots.saturating_sub(allowed) >= worst.0.saturating_sub(worst.1) {
                worst = (slots, allowed);
            }
        }
    }
    Check {
        promise: format!(
            "a log retains at most {keep} slots, plus those of the last {TRUNCATION_LAG_S:.0} s"
        ),
        found: format!("{} (limit {})", worst.0, worst.1),
        kept: worst.0 <= worst.1,
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample::Usage;
    use super::*;

    const NONE: [usize; 0] = [];

    /// A node that applies 100 slots of two writes each per second.
    fn sample(phase: Phase, at_s: u64, log_slots: u64) -> Sample {
        let usage = Usage {
            node: "a".into(),
            memory_bytes: Some(BASE_MEMORY_BYTES),
            disk_bytes: Some(BASE_DISK_BYTES),
            log_slots: Some(log_slots),
            applied: Some(100 * at_s),
        };
        Sample { phase, at_s: at_s as f64, writes: 200 * at_s, nodes: vec![usage] }
    }

    fn run(log_slots: u64) -> Observations {
        use Phase::*;
        let samples = [
            (Down, 4, 400),
            (Down, 10, 300),
            (Down, 16, log_slots),
            (CatchingUp, 22, 100_000),
            (Back, 26, 100_000),
            (Back, 32, 690),
        ];
        Observations {
            samples: samples.map(|(phase, at, slots)| sample(phase, at, slots)).into(),
            back_after: Some(Duration::from_secs(30)),
            took_state: false,
            nodes: 3,
            replicas: Ok(3),
            died: Vec::new(),
        }
    }

    /// The indices of the failed checks.
    fn broken(run: &Observations, errors: &[(&str, u64)]) -> Vec<usize> {
        let errors = errors.iter().map(|(why, count)| ((*why).to_owned(), *count)).collect();
        let back_within = Duration::from_secs(30);
        let args = SoakArgs { back_within, keep_log: 80, keep_log_bytes: 1 << 20, ..SoakArgs::default() };
        let verdict = Verdict::of(&args, run, &errors);
        let broken = verdict.promises.iter().enumerate().filter(|(_, check)| !check.kept);
        let broken: Vec<usize> = broken.map(|(index, _)| index).collect();
        assert_eq!(verdict.kept, broken.is_empty());
        assert_eq!(verdict.text().matches("not met: ").count(), broken.len(), "{}", verdict.text());
        broken
    }

    #[test]
    fn checks_fail_independently() {
        // 90 slots are retained, and 600 were added since 10 s, the last sample that is old enough.
        assert_eq!(broken(&run(690), &[]), NONE);
        assert_eq!(broken(&run(691), &[]), [4]);
        assert_eq!(broken(&Observations { back_after: None, ..run(0) }, &[]), [0]);
        assert_eq!(
            broken(&Observations { back_after: Some(Duration::from_millis(30_001)), ..run(0) }, &[]),
            [0]
        );
        assert_eq!(broken(&Observations { replicas: Ok(2), ..run(0) }, &[]), [1]);
        assert_eq!(
            broken(&Observations { replicas: Err("at 7, a has x and b has y".into()), ..run(0) }, &[]),
            [1]
        );
        assert_eq!(broken(&run(0), &[("unavailable", 1)]), [2]);
        assert_eq!(broken(&Observations { died: vec!["a: SIGABRT".into()], ..run(0) }, &[]), [3]);
    }

    #[test]
    fn the_log_is_truncated_again_once_the_node_is_back() {
        let mut run = run(0);
        run.samples[5] = sample(Phase::Back, 32, 691);
        assert_eq!(broken(&run, &[]), [4]);
    }

    #[test]
    fn only_a_snapshot_transfer_raises_the_limits() {
        let with = |index: usize, took_state, held, disk, memory| {
            let mut run = Observations { took_state, ..run(0) };
            let slack = (2 << 20) + held;
            let node = &mut run.samples[index].nodes[0];
            node.disk_bytes = Some(BASE_DISK_BYTES + slack + disk);
            node.memory_bytes = Some(BASE_MEMORY_BYTES + slack + memory);
            broken(&run, &[])
        };
        for (index, took_state, held) in
            [(2, true, 0), (3, false, 0), (3, true, RETAINED_LOG_BYTES), (5, true, RETAINED_LOG_BYTES)]
        {
            assert_eq!(with(index, took_state, held, 0, 0), NONE);
            assert_eq!(with(index, took_state, held, 1, 0), [5]);
            assert_eq!(with(index, took_state, held, 0, 1), [6]);
        }
    }

    /// A run in which a node leaks memory and disk with each write.
    fn after_a_minute(writes_per_s: u64, bytes_per_write: u64) -> Vec<usize> {
        let mut run = run(0);
        for sample in &mut run.samples {
            sample.writes = 60 * writes_per_s;
            let node = &mut sample.nodes[0];
            node.disk_bytes = Some(bytes_per_write * sample.writes);
            node.memory_bytes = Some(bytes_per_write * sample.writes);
        }
        broken(&run, &[])
    }

    #[test]
    fn a_leak_is_seen_within_a_minute() {
        assert_eq!(after_a_minute(50_000, 0), NONE);
        assert_eq!(after_a_minute(50_000, 400), [5, 6]);
        assert_eq!(after_a_minute(50_000, 100), [5, 6], "a small one, too");
    }
}
