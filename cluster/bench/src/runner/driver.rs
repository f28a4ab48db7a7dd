//! The client loop: makes calls at a given pace and hands each result to an observer.

use std::borrow::Cow;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};

use anyhow::Result;
use async_trait::async_trait;
use tokio::sync::{RwLock, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

/// How long after the end calls that were due before it are still sent and awaited.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How many overdue calls [`dispatch`] starts before it lets responses be read.
const BURST_MAX: usize = 32;

/// A workload with one call in flight.
#[async_trait]
pub trait Client: Send {
    async fn call(&mut self) -> Result<(), Failure>;

    /// Whether the last successful call completed a checkout.
    fn has_purchased(&self) -> bool {
        false
    }
}

#[derive(Debug)]
pub struct Failure {
    /// A few words, by which failures are grouped.
    pub kind: Cow<'static, str>,
    /// The client's pause before its next call.
    pub backoff: Duration,
}

impl Failure {
    /// With a short backoff, so that one outage does not count as millions of errors.
    pub fn new(kind: impl Into<Cow<'static, str>>) -> Self {
        Failure { kind: kind.into(), backoff: Duration::from_millis(5) }
    }
}

/// A finished call.
pub struct Call {
    pub client: usize,
    /// In an open loop, the scheduled time even if the client was still busy. This avoids coordinated
    /// omission.
    pub began: Instant,
    pub ended: Instant,
    pub result: Result<(), Failure>,
    /// If it completed a checkout: for how long any of that checkout's calls was due and unanswered.
    pub checkout: Option<Duration>,
}

pub type Observer = Arc<dyn Fn(&Call) + Send + Sync>;

#[derive(Clone)]
pub enum Pace {
    /// Each client calls again as soon as it has a response.
    Closed,
    /// A closed loop with this pause after every call, in place of any backoff.
    Think(Duration),
    /// A closed loop that has no call in flight while the write lock is held.
    Gated(Arc<RwLock<()>>),
    /// This many calls per second in total, whether or not earlier ones have returned.
    Open(f64),
}

/// A warm-up from `begin` to `start`, and then the measurement.
#[derive(Clone, Copy)]
pub struct Window {
    pub begin: Instant,
    pub start: Instant,
    pub end: Instant,
}

impl Window {
    pub(crate) fn from_now(warmup: Duration, length: Duration) -> Self {
        let begin = Instant::now();
        Window { begin, start: begin + warmup, end: begin + warmup + length }
    }

    /// For clients that run until their driver is dropped.
    pub(crate) fn open_ended() -> Self {
        Window::from_now(Duration::ZERO, Duration::from_secs(365 * 86_400))
    }

    /// The times at which client `index` of `count` is due in an open loop.
    pub fn schedule(self, per_second: f64, index: usize, count: usize) -> impl Iterator<Item = Instant> {
        let (first, interval) = (spacing(per_second) * index as u32, spacing(per_second) * count as u32);
        std::iter::successors(Some(self.begin + first), move |due| Some(*due + interval))
            .take_while(move |due| *due < self.end)
    }
}

fn spacing(per_second: f64) -> Duration {
    Duration::from_secs_f64(1.0 / per_second).max(Duration::from_nanos(1))
}

/// The clock of an open loop, accurate to about 0.1 ms. tokio's timers have a resolution of 1 ms, which would
/// count as latency and release calls in bursts.
///
/// Its thread gives each client in turn a permit for one call, until this is dropped.
struct Metronome {
    /// By client. A busy client's permits accumulate.
    permits: Vec<Arc<Semaphore>>,
    _running: mpsc::Sender<()>,
}

impl Metronome {
    fn start(mut due: Instant, spacing: Duration, clients: usize) -> io::Result<Self> {
        let permits: Vec<_> = (0..clients).map(|_| Arc::new(Semaphore::new(0))).collect();
        let (_running, dropped) = mpsc::channel();
        let metronome = Metronome { permits: permits.clone(), _running };
        thread::Builder::new().name("metronome".into()).spawn(move || {
            for client in permits.iter().cycle() {
                let wait = due.saturating_duration_since(Instant::now());
                if dropped.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
                client.add_permits(1);
                due += spacing;
            }
        })?;
        Ok(metronome)
    }
}

/// Running clients. Dropping it aborts them.
pub struct Driver {
    tasks: JoinSet<()>,
    _metronome: Option<Metronome>,
}

impl Driver {
    /// Spawns a task for each client on the current runtime.
    pub fn start(
        clients: Vec<Box<dyn Client>>,
        pace: Pace,
        window: Window,
        observer: Observer,
    ) -> Result<Self> {
        let (mut tasks, count) = (JoinSet::new(), clients.len());
        let clock = match pace {
            Pace::Open(rate) => Some((rate, Metronome::start(window.begin, spacing(rate), count)?)),
            _ => None,
        };
        for (index, client) in clients.into_iter().enumerate() {
            let permits = clock.as_ref().map(|(_, metronome)| Arc::clone(&metronome.permits[index]));
            let schedule = clock.as_ref().map(|(rate, _)| window.schedule(*rate, index, count));
            tasks.spawn(drive(
                index,
                client,
                pace.clone(),
                schedule.zip(permits),
                window.end,
                observer.clone(),
            ));
        }
        Ok(Driver { tasks, _metronome: clock.map(|(_, metronome)| metronome) })
    }

    /// Waits for every call that was due within the window.
    pub async fn join(&mut self) -> Result<()> {
        while self.tasks.join_next().await.transpose()?.is_some() {}
        Ok(())
    }

    /// Aborts the clients. The observer is not called afterwards.
    pub async fn abort(mut self) {
        self.tasks.shutdown().await;
    }
}

async fn drive(
    index: usize,
    mut client: Box<dyn Client>,
    pace: Pace,
    mut open_loop: Option<(impl Iterator<Item = Instant>, Arc<Semaphore>)>,
    end: Instant,
    observer: Observer,
) {
    let mut timeout = pin!(sleep_until((end + DRAIN_TIMEOUT).into()));
    let (mut since_purchase, mut last_ended) = (Duration::ZERO, None);
    loop {
        let _in_flight = if let Pace::Gated(gate) = &pace { Some(gate.read().await) } else { None };
        let (due, permits) = match &mut open_loop {
            Some((schedule, permits)) => (schedule.next(), Some(&*permits)),
            None => (Some(Instant::now()).filter(|now| *now < end), None),
        };
        let Some(began) = due else { return };
        let call = async {
            if let Some(permits) = permits
                && let Ok(permit) = permits.acquire().await
            {
                permit.forget();
            }
            client.call().await
        };
        let result = tokio::select! {
            biased;
            () = &mut timeout => Err(Failure { kind: "not answered in time".into(), backoff: Duration::ZERO }),
            result = call => result,
        };
        let ended = Instant::now();
        // In an open loop, the latencies of overdue calls overlap.
        since_purchase += ended - last_ended.replace(ended).map_or(began, |last| began.max(last));
        let checkout =
            (result.is_ok() && client.has_purchased()).then(|| std::mem::take(&mut since_purchase));
        last_ended = last_ended.filter(|_| checkout.is_none());
        let call = Call { client: index, began, ended, result, checkout };
        observer(&call);
        match (&pace, call.result) {
            (Pace::Think(time), _) => sleep(*time).await,
            (_, Err(Failure { backoff, .. })) if !backoff.is_zero() => sleep(backoff).await,
            _ => {}
        }
    }
}

/// An open loop without a limit on concurrency: `start_call` gets each scheduled time, and must not wait for
/// the response. It uses the runtime's timers, so no other thread is involved.
pub async fn dispatch(schedule: impl Iterator<Item = Instant>, start_call: impl Fn(Instant)) {
    let mut burst = 0;
    for due in schedule {
        burst += 1;
        if due > Instant::now() {
            burst = 0;
            sleep_until(due.into()).await;
        } else if burst >= BURST_MAX {
            burst = 0;
            tokio::task::yield_now().await;
        }
        start_call(due);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[async_trait]
    impl Client for Duration {
        async fn call(&mut self) -> Result<(), Failure> {
            sleep(*self).await;
            Ok(())
        }
    }

    /// A fast and a slow client. Yields the client and the start in ms of each call.
    fn start(pace: Pace, window: Window) -> (Driver, UnboundedReceiver<(usize, u128)>) {
        let (sender, calls) = unbounded_channel();
        let observer = Arc::new(move |call: &Call| {
            assert!(call.ended >= call.began, "sent before it was due");
            sender.send((call.client, (call.began - window.begin).as_millis())).unwrap();
        });
        (Driver::start(vec![Box::new(MS), Box::new(50 * MS)], pace, window, observer).unwrap(), calls)
    }

    #[tokio::test]
    async fn an_open_loop_keeps_its_schedule_whatever_the_latency() {
        let (mut driver, mut calls) = start(Pace::Open(100.0), Window::from_now(Duration::ZERO, 60 * MS));
        driver.join().await.unwrap();
        let mut calls: Vec<_> = std::iter::from_fn(|| calls.try_recv().ok()).collect();
        calls.sort_unstable();
        assert_eq!(calls, [(0, 0), (0, 20), (0, 40), (1, 10), (1, 30), (1, 50)]);
    }

    #[tokio::test]
    async fn closing_the_gate_drains_calls_and_holds_back_new_ones() {
        let gate = Arc::new(RwLock::new(()));
        let (_driver, mut calls) = start(Pace::Gated(gate.clone()), Window::open_ended());
        for _ in 0..2 {
            calls.recv().await.unwrap();
            let _closed = gate.write().await;
            while calls.try_recv().is_ok() {}
            sleep(100 * MS).await;
            assert!(calls.is_empty());
        }
    }
}
