//! Runs the clients, and measures the calls that begin between the warm-up and the end.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use agora_workload::latency::Latencies;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::metronome::{Beats, Metronome};
use super::{Client, Miss, Op};

/// Kinds of errors that are told apart; the rest is counted together.
const KINDS_MAX: usize = 8;

/// When each client makes its next call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pace {
    /// As soon as the last one was answered.
    Closed,
    /// So many calls a second, of all clients together, whether or not they are answered. A call that could not be made in
    /// time, because its client still waited for an answer, counts from when it should have been made: or the slowest times
    /// would be those with the fewest calls, and hide ("coordinated omission").
    Open { per_second: f64 },
}

impl Pace {
    /// Says when calls are due, if it is not their clients who do.
    fn metronome(self, clients: usize, begin: Instant) -> std::io::Result<Option<Metronome>> {
        match self {
            Pace::Closed => Ok(None),
            Pace::Open { per_second } => Metronome::start(begin, spacing(per_second), clients).map(Some),
        }
    }

    /// When this client, of so many, makes its next call.
    fn schedule(self, index: usize, clients: usize, begin: Instant) -> Schedule {
        match self {
            Pace::Closed => Schedule::Closed,
            Pace::Open { per_second } => {
                let spacing = spacing(per_second);
                Schedule::Open { next: begin + spacing * index as u32, every: spacing * clients as u32 }
            }
        }
    }
}

fn spacing(per_second: f64) -> Duration {
    Duration::from_secs_f64(1.0 / per_second)
}

/// The calls of one client.
enum Schedule {
    Closed,
    Open { next: Instant, every: Duration },
}

impl Schedule {
    /// When the next call is due, if not at once.
    fn next(&mut self) -> Option<Instant> {
        match self {
            Schedule::Closed => None,
            Schedule::Open { next, every } => {
                let due = *next;
                *next += *every;
                Some(due)
            }
        }
    }
}

/// So long after the end calls that were due before it are still made and waited for.
const PATIENCE: Duration = Duration::from_secs(10);

/// When to measure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// For so long calls are made that do not count.
    pub warmup: Duration,
    /// For so long calls are made that count.
    pub measured: Duration,
}

/// What came of it.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub latencies: Latencies,
    pub errors: BTreeMap<String, u64>,
    /// The longest time without any success.
    pub max_gap: Duration,
    /// How long was measured: less than planned if it was interrupted, more if calls of an open loop that were due by then were answered later.
    pub measured: Duration,
}

impl Outcome {
    /// So many calls in the time that was measured, as a rate.
    pub fn per_second(&self, calls: u64) -> f64 {
        if self.measured.is_zero() { 0.0 } else { calls as f64 / self.measured.as_secs_f64() }
    }
}

/// What some of the clients found.
#[derive(Debug)]
struct Part {
    latencies: Latencies,
    errors: BTreeMap<String, u64>,
}

/// Histograms are large, so clients share a few; and few enough share one to seldom wait for each other.
const PARTS: usize = 16;

/// Successes seen so far, on a clock that starts with the measurement.
#[derive(Debug, Default)]
pub(crate) struct Successes {
    pub count: AtomicU64,
    last_us: AtomicU64,
    max_gap_us: AtomicU64,
    /// When something was killed; 0 if nothing was.
    lost_us: AtomicU64,
    /// When the first call that began after that was answered; 0 if none was.
    recovered_us: AtomicU64,
    /// The longest that a call took which was under way then, or within [`AFTERMATH_US`].
    slowest_us: AtomicU64,
}

/// Calls that begin within this time after a kill are put down to it.
const AFTERMATH_US: u64 = 1_000_000;

impl Successes {
    /// A success: when its call began, and when it was answered, since the start. Silence is a gap only until the last call is made.
    fn at(&self, called: Duration, answered: Duration, last_call: Duration) {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.reach(answered.min(last_call));
        let lost = self.lost_us.load(Ordering::Relaxed);
        if lost > 0 && micros(answered) >= lost && micros(called) < lost + AFTERMATH_US {
            self.slowest_us.fetch_max(micros(answered - called), Ordering::Relaxed);
        }
        if lost > 0 && micros(called) >= lost && self.recovered_us.load(Ordering::Relaxed) == 0 {
            let (was, now) = (0, micros(answered));
            // Another one may just have been first.
            let _ = self.recovered_us.compare_exchange(was, now, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// Notes that something is killed now.
    pub fn lost_at(&self, since_start: Duration) {
        self.lost_us.store(micros(since_start).max(1), Ordering::Relaxed);
    }

    /// From the kill to the first success of a call that began after it, in microseconds.
    pub fn recovery_us(&self) -> Option<u64> {
        let (lost, recovered) =
            (self.lost_us.load(Ordering::Relaxed), self.recovered_us.load(Ordering::Relaxed));
        (lost > 0 && recovered > 0).then(|| recovered.saturating_sub(lost))
    }

    /// The longest that a call took around the kill, in microseconds. Of a mix, the first success may be one that did not need who died.
    pub fn slowest_us(&self) -> u64 {
        self.slowest_us.load(Ordering::Relaxed)
    }

    /// Notes that there was no gap after this time, or that the measurement ended.
    fn reach(&self, since_start: Duration) {
        let now = micros(since_start);
        let last = self.last_us.fetch_max(now, Ordering::Relaxed);
        self.max_gap_us.fetch_max(now.saturating_sub(last), Ordering::Relaxed);
    }

    /// The latest time that was reached.
    fn last(&self) -> Duration {
        Duration::from_micros(self.last_us.load(Ordering::Relaxed))
    }

    fn max_gap(&self) -> Duration {
        Duration::from_micros(self.max_gap_us.load(Ordering::Relaxed))
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Runs all clients at once. A cancelled `stop` ends the measurement early; what there is then, is told.
pub(crate) async fn run(
    clients: Vec<Client>,
    op: Op,
    pace: Pace,
    timing: Timing,
    successes: Arc<Successes>,
    stop: &CancellationToken,
) -> anyhow::Result<Outcome> {
    let begin = Instant::now();
    let start = begin + timing.warmup;
    let end = start + timing.measured;
    let parts =
        (0..PARTS).map(|_| Part::new().map(Mutex::new).map(Arc::new)).collect::<anyhow::Result<Vec<_>>>()?;
    let mut tasks = JoinSet::new();
    let count = clients.len();
    let metronome = pace.metronome(count, begin)?;
    for ((index, client), part) in clients.into_iter().enumerate().zip(parts.iter().cycle()) {
        let beats = metronome.as_ref().and_then(|metronome| metronome.beats(index));
        let schedule = pace.schedule(index, count, begin);
        let calls = Calls { client, op, schedule, beats, start, end };
        tasks.spawn(one(calls, Arc::clone(part), Arc::clone(&successes)));
    }
    let mut outcome = Outcome {
        latencies: Latencies::new()?,
        errors: BTreeMap::new(),
        max_gap: Duration::ZERO,
        measured: timing.measured,
    };
    while let Some(ended) = stop.run_until_cancelled(tasks.join_next()).await.flatten() {
        ended?;
    }
    tasks.shutdown().await;
    for part in &parts {
        let part = part.lock();
        outcome.latencies.add(&part.latencies);
        for (why, count) in &part.errors {
            *outcome.errors.entry(why.clone()).or_default() += count;
        }
    }
    // No call is due after that, so that silence is no gap.
    let called = timing.measured.min(start.elapsed());
    successes.reach(called);
    outcome.measured = match pace {
        Pace::Closed => called,
        // Of what was due, much may be left to do.
        Pace::Open { .. } => successes.last().max(called),
    };
    outcome.max_gap = successes.max_gap();
    Ok(outcome)
}

/// What one client does.
struct Calls {
    client: Client,
    op: Op,
    schedule: Schedule,
    /// One for each call that is due.
    beats: Option<Beats>,
    start: Instant,
    end: Instant,
}

async fn one(calls: Calls, part: Arc<Mutex<Part>>, successes: Arc<Successes>) {
    let Calls { mut client, op, mut schedule, beats, start, end } = calls;
    let mut too_late = pin!(tokio::time::sleep_until((end + PATIENCE).into()));
    loop {
        let due = schedule.next();
        let called = due.unwrap_or_else(Instant::now);
        if called >= end {
            return;
        }
        let call = async {
            if let Some(beats) = &beats {
                beats.next().await;
            }
            client.call(op.next()).await
        };
        let outcome = tokio::select! {
            biased;
            () = &mut too_late => Err(Miss { why: "not answered in time".into(), pause: Duration::ZERO }),
            outcome = call => outcome,
        };
        let answered = Instant::now();
        // What began in the warm-up would tell of another load than this one. What ends after the end counts, or the slowest would be missing.
        let counts = called >= start;
        match outcome {
            Ok(()) if counts => {
                part.lock().latencies.record(answered - called);
                // An open loop goes on until all that was due is done.
                let last_call = if due.is_some() { Duration::MAX } else { end - start };
                successes.at(called - start, answered - start, last_call);
            }
            Ok(()) => {}
            Err(miss) => {
                // Whenever it began, its client was missing from the measurement.
                if answered >= start {
                    part.lock().count(&miss);
                }
                tokio::time::sleep(miss.pause).await;
            }
        }
    }
}

impl Part {
    fn new() -> anyhow::Result<Self> {
        Ok(Part { latencies: Latencies::new()?, errors: BTreeMap::new() })
    }

    fn count(&mut self, miss: &Miss) {
        let known = self.errors.len() < KINDS_MAX || self.errors.contains_key(&miss.why);
        let kind = if known { miss.why.clone() } else { "others".to_owned() };
        *self.errors.entry(kind).or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: Duration = Duration::from_secs(3);

    #[test]
    fn a_call_that_is_answered_long_after_the_end_leaves_no_gap() {
        let (successes, ms) = (Successes::default(), Duration::from_millis);
        (1..=30).for_each(|n| successes.at(ms(100 * n - 1), ms(100 * n), END));
        successes.at(ms(2_000), ms(9_000), END);
        assert_eq!(successes.max_gap(), ms(100));
    }

    #[test]
    fn the_longest_gap_counts_from_the_start_and_to_the_end() {
        let ms = Duration::from_millis;
        let late_start = Successes::default();
        late_start.at(ms(400), ms(500), END);
        late_start.at(ms(500), ms(600), END);
        late_start.reach(ms(700));
        assert_eq!(late_start.max_gap(), ms(500));
        let early_end = Successes::default();
        early_end.at(ms(50), ms(100), END);
        early_end.at(ms(50), ms(90), END);
        early_end.reach(ms(1000));
        assert_eq!(early_end.max_gap(), ms(900));
        assert_eq!(early_end.count.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn only_calls_that_began_after_a_kill_show_that_it_is_over() {
        let ms = Duration::from_millis;
        let successes = Successes::default();
        successes.at(ms(10), ms(20), END);
        successes.lost_at(ms(30));
        successes.at(ms(25), ms(40), END);
        assert_eq!(successes.recovery_us(), None);
        successes.at(ms(35), ms(90), END);
        successes.at(ms(36), ms(95), END);
        assert_eq!(successes.recovery_us(), Some(60_000));
        successes.at(ms(28), ms(228), END);
        successes.at(ms(1_030), ms(2_000), END);
        assert_eq!(successes.slowest_us(), 200_000, "what began a second later has other causes");
    }

    #[test]
    fn in_an_open_loop_calls_are_due_whether_or_not_earlier_ones_were_answered() {
        let begin = Instant::now();
        let due = |index| {
            let mut schedule = Pace::Open { per_second: 100.0 }.schedule(index, 2, begin);
            [(); 3].map(|()| (schedule.next().unwrap() - begin).as_millis())
        };
        assert_eq!((due(0), due(1)), ([0, 20, 40], [10, 30, 50]));
        assert_eq!(Pace::Closed.schedule(0, 2, begin).next(), None);
    }

    #[test]
    fn kinds_of_errors_are_bounded() {
        let mut part = Part::new().unwrap();
        for n in 0..100 {
            part.count(&Miss::new(format!("kind {n}")));
        }
        assert_eq!(part.errors.len(), KINDS_MAX + 1);
        assert_eq!(part.errors.values().sum::<u64>(), 100);
    }
}
