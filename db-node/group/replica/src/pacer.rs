//! Group commit: when the next batch of writes or of reads may start. Both protocols use this one policy.
//!
//! A batch costs its group nearly the same messages, fsyncs and wake-ups whatever it holds. So when batches take longer
//! than usual, which means that they queue for a CPU or a disk, fewer and larger ones get more done. The pacer then
//! lets the next one grow: it waits for as many calls as there just were, but at most in proportion to that queueing.
//! A lone caller never waits, because its one call is all that there was.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::peer::Timers;

/// Further calls would save little, so a batch does not wait for them.
pub const ENOUGH_CALLS: usize = 32;
/// No call waits longer for the pacer, unless the window is full.
pub const WAIT_MAX: Duration = Duration::from_millis(30);
/// A batch waits at most this many times as long as the last one queued.
const WAIT_PER_QUEUEING: u32 = 2;
/// On a shorter path, a second batch in flight would save less time than its messages and fsyncs take.
const PIPELINED_FROM: Duration = Duration::from_millis(1);
/// The usual time falls at once, and rises over about this many batches, as when a disk or a path gets slower for good.
const USUAL_BATCHES: u32 = 256;

/// It does no I/O and reads no clock.
#[derive(Debug, Default)]
pub struct Pacer {
    /// When each batch started and its calls, oldest first.
    in_flight: VecDeque<(Instant, usize)>,
    /// The calls that wait for the next batch, as last reported.
    waiting: usize,
    /// What a batch takes when nothing queues.
    usual: Option<Duration>,
    last: Option<Finished>,
}

#[derive(Clone, Copy, Debug)]
struct Finished {
    at: Instant,
    took: Duration,
    /// The calls in it, and those that were waiting at its end.
    calls: usize,
}

impl Pacer {
    /// When a batch of the `waiting` calls may start. `None` while the window is full. Ask again when a batch finishes,
    /// and when a call arrives while fewer than [`ENOUGH_CALLS`] wait.
    pub fn due(&mut self, now: Instant, timers: Timers, waiting: usize) -> Option<Instant> {
        self.waiting = waiting;
        let pacing = timers.pacing();
        if self.in_flight.len() >= pacing.window {
            return None;
        }
        let Finished { at, took, calls } =
            self.last.unwrap_or(Finished { at: now, took: Duration::ZERO, calls: 0 });
        let queueing = took.saturating_sub(self.usual.unwrap_or_default().max(timers.rtt));
        let wait = (queueing * WAIT_PER_QUEUEING).min(WAIT_MAX);
        Some(match self.in_flight.back() {
            None if waiting >= calls.min(ENOUGH_CALLS) => now,
            None => at + wait,
            Some((started, _)) if timers.rtt < PIPELINED_FROM => *started + WAIT_MAX,
            Some((started, _)) if waiting >= ENOUGH_CALLS => *started + pacing.gap,
            Some((started, _)) => *started + wait.max(pacing.gap),
        })
    }

    pub fn start(&mut self, now: Instant, calls: usize) {
        self.in_flight.push_back((now, calls));
        self.waiting = 0;
    }

    /// Ends the oldest batch, whether or not it has succeeded.
    pub fn finish(&mut self, now: Instant) {
        let Some((started, calls)) = self.in_flight.pop_front() else { return };
        let took = now - started;
        let risen = |usual: Duration| usual + took.saturating_sub(usual) / USUAL_BATCHES;
        self.usual = Some(self.usual.map_or(took, risen).min(took));
        self.last = Some(Finished { at: now, took, calls: calls + self.waiting });
    }

    /// Forgets the newest batch, which was refused. Its time says nothing about the group.
    pub fn cancel(&mut self) {
        self.in_flight.pop_back();
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// How long the last batch took.
    pub fn last_took(&self) -> Duration {
        self.last.map_or(Duration::ZERO, |last| last.took)
    }
}

/// Waits until a time, or forever. A timer would round a time that has passed up to the next millisecond.
pub async fn until(due: Option<Instant>) {
    match due {
        Some(due) if due <= Instant::now() => {}
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn path(rtt_ms: u32) -> Timers {
        Timers { rtt: MS * rtt_ms, heartbeat: 50 * MS, failure_timeout: 250 * MS }
    }

    /// Runs batches one after another, each with its calls and its time in ms. Returns the end of the last.
    fn run(pacer: &mut Pacer, batches: impl IntoIterator<Item = (usize, u32)>) -> Instant {
        batches.into_iter().fold(Instant::now(), |now, (calls, took_ms)| {
            pacer.start(now, calls);
            pacer.finish(now + MS * took_ms);
            now + MS * took_ms
        })
    }

    fn wait_ms(batches: impl IntoIterator<Item = (usize, u32)>, waiting: usize) -> u128 {
        let mut pacer = Pacer::default();
        let now = run(&mut pacer, batches);
        (pacer.due(now, path(0), waiting).unwrap() - now).as_millis()
    }

    #[test]
    fn a_batch_waits_for_as_many_calls_as_there_were_but_only_if_the_last_one_queued() {
        assert_eq!([1, 5, 6].map(|waiting| wait_ms([(1, 2), (6, 7)], waiting)), [9, 9, 0]);
        assert_eq!(wait_ms([(1, 2), (6, 2)], 1), 0);
        assert_eq!(wait_ms([(1, 2), (500, 7)], ENOUGH_CALLS), 0);
        assert_eq!(wait_ms([(1, 2), (6, 5000)], 1), WAIT_MAX.as_millis());
    }

    #[test]
    fn a_lone_caller_never_waits_but_a_second_one_is_expected_again() {
        assert_eq!(wait_ms([(1, 2), (1, 500)], 1), 0);
        let mut pacer = Pacer::default();
        let now = run(&mut pacer, [(1, 2)]);
        pacer.start(now, 1);
        assert_eq!(pacer.due(now, path(0), 1), Some(now + WAIT_MAX), "one batch is in flight on a LAN");
        let now = now + 7 * MS;
        pacer.finish(now);
        assert_eq!([1, 2].map(|waiting| pacer.due(now, path(0), waiting) > Some(now)), [true, false]);
    }

    #[test]
    fn a_disk_that_stays_slow_is_not_taken_for_a_queue() {
        assert_eq!(wait_ms([(1, 2)].into_iter().chain(std::iter::repeat_n((6, 12), 1000)), 1), 0);
    }

    #[test]
    fn neither_a_refusal_nor_a_longer_path_makes_batches_look_queued() {
        let mut pacer = Pacer::default();
        pacer.start(Instant::now(), 1);
        pacer.cancel();
        let now = run(&mut pacer, [(6, 5)]);
        assert_eq!(pacer.due(now, path(0), 1), Some(now));
        let now = run(&mut pacer, [(6, 60)]);
        pacer.start(now, 6);
        assert_eq!(pacer.due(now, path(60), 1), Some(now + path(60).pacing().gap));
    }

    #[test]
    fn the_window_and_the_wait_are_bounded_whatever_happens() {
        for seed in 0..100 {
            let (mut random, mut pacer) = (StdRng::seed_from_u64(seed), Pacer::default());
            let (timers, mut now) = (path([0, 2, 10, 80][seed as usize % 4]), Instant::now());
            for _ in 0..500 {
                now += MS * random.random_range(0..20);
                let waiting = random.random_range(1..2 * ENOUGH_CALLS);
                let due = pacer.due(now, timers, waiting);
                assert_eq!(due.is_none(), pacer.in_flight() == timers.pacing().window);
                assert!(due <= Some(now + WAIT_MAX), "seed {seed}");
                if random.random_ratio(1, 4) {
                    pacer.finish(now);
                } else if due.is_some_and(|due| due <= now) {
                    pacer.start(now, waiting);
                }
            }
        }
    }
}
