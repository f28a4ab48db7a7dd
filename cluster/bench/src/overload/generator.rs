//! The load generator: a few threads, each with its own runtime and connections.
//!
//! Any delay in the generator counts as latency. Tasks that stay on one thread cause no cross-thread
//! wake-ups, and on shared CPUs several lightly loaded threads are scheduled sooner than one busy thread.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use agora_clients::ItemId;
use agora_launcher::Cores;
use agora_runtime::ClusterConfig;
use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use futures::future::try_join_all;
use parking_lot::Mutex;
use rand::seq::IndexedRandom;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::http::Pool;
use super::step::Tally;
use crate::clients::{Op, Target, Workload, rest};
use crate::host;
use crate::runner::driver::{Call, Client, Driver, Failure, Pace, Window, dispatch};

const SESSIONS: usize = 64;
/// Of all threads together. A call beyond it counts as failed.
const CONNECTIONS_MAX: usize = 4_000;
const THREADS_PER_SHARED_CPU: usize = 2;
const THREADS_MAX: usize = 16;
/// The concurrency levels that are tried to find the capacity.
const CLIENTS: [usize; 4] = [64, 128, 256, 512];
/// Lets the backlog of the previous step drain.
const WARMUP: Duration = Duration::from_millis(500);

/// Its threads end when it is dropped.
pub struct Generator {
    workers: Vec<Arc<Worker>>,
    _running: DropGuard,
}

/// A buyer's token and item.
type Session = (String, ItemId);

struct Worker {
    runtime: Handle,
    pool: Pool,
    sessions: Vec<Session>,
    op: Op,
}

impl Generator {
    /// Logs in buyers and starts the threads, pinned to `cores` if given.
    pub async fn prepare(config: &ClusterConfig, op: Op, cores: Option<&Cores>) -> Result<Self> {
        ensure!(config.tls.is_none(), "`bench overload` needs a cluster without TLS");
        let mut addresses = Vec::new();
        for frontend in &config.buyer {
            addresses.extend(frontend.address.resolve().await?.into_iter().take(1));
        }
        let workload = Workload { op, ..Workload::writes(Target::Rest, SESSIONS, 1) };
        let buyers = rest::buyers(config, &workload).await.context("the clients can't be prepared")?;
        let sessions: Vec<_> = buyers.iter().filter_map(|it| Some((it.api.token()?, it.item))).collect();
        Generator::start(&addresses, &sessions, op, cores)
    }

    fn start(addresses: &[SocketAddr], sessions: &[Session], op: Op, cores: Option<&Cores>) -> Result<Self> {
        ensure!(!addresses.is_empty(), "the cluster has no buyer frontend");
        let threads = cores.map_or(host::cpus() * THREADS_PER_SHARED_CPU, Cores::count).min(THREADS_MAX);
        let (stop, mut workers) = (CancellationToken::new(), Vec::new());
        for index in 0..threads {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let (pool, sessions) =
                (Pool::new(addresses, index, CONNECTIONS_MAX / threads), sessions.to_vec());
            workers.push(Arc::new(Worker { runtime: runtime.handle().clone(), pool, sessions, op }));
            let stopped = stop.clone().cancelled_owned();
            let thread = thread::Builder::new().name(format!("generator-{index}"));
            let spawn = || thread.spawn(move || runtime.block_on(stopped));
            // A thread inherits the CPU affinity of its parent.
            match cores {
                Some(cores) => cores.meanwhile(spawn)?,
                None => spawn()?,
            };
        }
        Ok(Generator { workers, _running: stop.drop_guard() })
    }

    /// The highest closed-loop throughput at any level of [`CLIENTS`].
    pub async fn capacity(&self, length: Duration) -> Result<f64> {
        let mut best = 0;
        for clients in CLIENTS {
            let (window, successes) = (Window::from_now(WARMUP, length), Arc::new(AtomicU64::new(0)));
            let counter = Arc::clone(&successes);
            let observer = Arc::new(move |call: &Call| {
                if call.result.is_ok() && (window.start..window.end).contains(&call.ended) {
                    counter.fetch_add(1, Ordering::Relaxed);
                }
            });
            let mut drivers = Vec::new();
            for (index, worker) in self.workers.iter().enumerate() {
                let _runtime = worker.runtime.enter();
                let share =
                    (index..clients).step_by(self.workers.len()).map(|_| Box::new(worker.clone()) as _);
                drivers.push(Driver::start(share.collect(), Pace::Closed, window, observer.clone())?);
            }
            try_join_all(drivers.iter_mut().map(Driver::join)).await?;
            best = best.max(successes.load(Ordering::Relaxed));
        }
        Ok(best as f64 / length.as_secs_f64())
    }

    /// Calls at a fixed rate, however many calls are in flight.
    pub async fn offer(&self, per_second: f64, length: Duration) -> Result<Tally> {
        let cpu_time = || host::cpu_time(std::process::id()).unwrap_or_default();
        let (cpu_before, window) = (cpu_time(), Window::from_now(WARMUP, length));
        let (tasks, mut tallies) = (TaskTracker::new(), Vec::new());
        for (index, worker) in self.workers.iter().cloned().enumerate() {
            let (tally, calls, runtime) =
                (Arc::new(Mutex::new(Tally::new()?)), tasks.clone(), worker.runtime.clone());
            tallies.push(Arc::clone(&tally));
            let start_call = move |due| {
                let (worker, tally) = (Arc::clone(&worker), Arc::clone(&tally));
                calls.spawn(async move {
                    let response = worker.send().await;
                    if due >= window.start {
                        tally.lock().add(due, response);
                    }
                });
            };
            let schedule = window.schedule(per_second, index, self.workers.len());
            tasks.spawn_on(dispatch(schedule, start_call), &runtime);
        }
        tasks.close();
        tasks.wait().await;
        let mut total = Tally::new()?;
        tallies.iter().for_each(|tally| total.merge(&tally.lock()));
        (total.length, total.wall_time) = (length, window.begin.elapsed());
        total.cpu_time = cpu_time().saturating_sub(cpu_before);
        Ok(total)
    }
}

impl Worker {
    async fn send(&self) -> Option<(u16, Instant)> {
        let (token, item) = self.sessions.choose(&mut rand::rng())?;
        let head = format!("HTTP/1.1\r\nHost: agora\r\nAuthorization: Bearer {token}\r\n");
        let request = match self.op.draw() {
            Op::Read => format!("GET /v1/items/{item} {head}\r\n"),
            Op::Search => format!("GET /v1/items?category={} {head}\r\n", item.category),
            _ => {
                let body = format!(r#"{{"item_id":"{item}","quantity":1}}"#);
                let (json, length) = ("Content-Type: application/json", body.len());
                format!("POST /v1/cart/items {head}{json}\r\nContent-Length: {length}\r\n\r\n{body}")
            }
        };
        self.pool.call(request.as_bytes()).await
    }
}

#[async_trait]
impl Client for Arc<Worker> {
    async fn call(&mut self) -> Result<(), Failure> {
        match self.send().await {
            Some((200..300, _)) => Ok(()),
            _ => Err(Failure { kind: "failed".into(), backoff: Duration::ZERO }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn on_each_worker<T: Send + 'static>(cores: Option<&Cores>, probe: fn() -> T) -> Vec<T> {
        let generator = Generator::start(&[([127, 0, 0, 1], 1).into()], &[], Op::Read, cores).unwrap();
        try_join_all(generator.workers.iter().map(|it| it.runtime.spawn(async move { probe() })))
            .await
            .unwrap()
    }

    #[tokio::test]
    async fn each_worker_has_its_own_thread() {
        let names = on_each_worker(None, || thread::current().name().unwrap().to_owned()).await;
        assert_eq!(names, (0..names.len().max(2)).map(|n| format!("generator-{n}")).collect::<Vec<_>>());
        assert!(Generator::start(&[], &[], Op::Read, None).is_err(), "there is no frontend");
    }

    #[tokio::test]
    async fn only_the_workers_are_pinned() {
        let before = host::cpus();
        let Some([_, own]) = Cores::halves() else { return };
        assert_eq!(on_each_worker(Some(&own), host::cpus).await, vec![own.count(); own.count()]);
        assert_eq!(host::cpus(), before);
    }
}
