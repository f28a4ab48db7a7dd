//! Those who call: a few threads, each with a runtime and connections of its own, on processors of their own if there are some.
//!
//! Whoever asks a machine for more than it can do, from that same machine, must take little of it and must not be kept waiting
//! himself: what he notices late counts as answered late. Tasks that never change threads wake up no other thread, and where
//! the processors are the cluster's too, several threads that each do little get their turn sooner than one that does much.

use std::future::Future;
use std::net::SocketAddr;
use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::wire::Connection;
use crate::cores::Cores;

/// Connections at a time, of all callers together. Who has so many calls under way has its answer.
const CONNECTIONS_MAX: usize = 4_000;
/// Threads for each processor that the cluster uses, too…
const THREADS_EACH: usize = 2;
/// …and on a large machine at most.
const THREADS_MAX: usize = 16;

/// All callers. Their threads end when this is dropped.
#[derive(Debug)]
pub(crate) struct Callers {
    each: Vec<Caller>,
    _stop: DropGuard,
}

#[derive(Debug)]
struct Caller {
    runtime: Handle,
    frontends: Arc<Frontends>,
}

impl Callers {
    /// Callers of these frontends, on these processors: nobody else's, or all there are.
    ///
    /// # Errors
    /// There is no frontend, or the system gives no threads, or not these processors.
    pub fn start(addresses: &[SocketAddr], own: Option<&Cores>) -> anyhow::Result<Self> {
        anyhow::ensure!(!addresses.is_empty(), "the cluster has no buyer frontend");
        let shared = || thread::available_parallelism().map_or(1, NonZero::get) * THREADS_EACH;
        let threads = own.map_or_else(shared, Cores::count).min(THREADS_MAX);
        let stop = CancellationToken::new();
        let mut each = Vec::with_capacity(threads);
        for number in 0..threads {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let frontends = Arc::new(Frontends::new(addresses, number, CONNECTIONS_MAX / threads));
            each.push(Caller { runtime: runtime.handle().clone(), frontends });
            let stopped = stop.clone();
            let run = move || runtime.block_on(stopped.cancelled());
            let spawn = || thread::Builder::new().name(format!("caller-{number}")).spawn(run);
            // A thread runs where the one that started it does.
            match own {
                Some(own) => own.meanwhile(spawn)?,
                None => spawn()?,
            };
        }
        Ok(Callers { each, _stop: stop.drop_guard() })
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.each.len()
    }

    /// Has each caller, by its number, do its share at the same time.
    ///
    /// # Errors
    /// One of them did not come to an end.
    pub async fn all<T, F>(&self, share: impl Fn(usize, Arc<Frontends>) -> F) -> anyhow::Result<Vec<T>>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let spawn = |(number, caller): (usize, &Caller)| {
            caller.runtime.spawn(share(number, Arc::clone(&caller.frontends)))
        };
        let shares: Vec<_> = self.each.iter().enumerate().map(spawn).collect();
        let mut done = Vec::with_capacity(shares.len());
        for share in shares {
            done.push(share.await.context("a client failed")?);
        }
        Ok(done)
    }
}

/// Frontends close connections that are idle for twice as long.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The frontends, called in turn.
#[derive(Debug)]
pub(crate) struct Frontends {
    members: Vec<Frontend>,
    turn: AtomicUsize,
    open: AtomicUsize,
    open_max: usize,
}

/// A frontend, and the connections to it that nobody uses just now.
#[derive(Debug)]
struct Frontend {
    address: SocketAddr,
    /// Each since when.
    idle: Mutex<Vec<(Connection, Instant)>>,
}

impl Frontends {
    fn new(addresses: &[SocketAddr], turn: usize, open_max: usize) -> Self {
        let member = |address: &SocketAddr| Frontend { address: *address, idle: Mutex::default() };
        let members = addresses.iter().map(member).collect();
        Frontends { members, turn: AtomicUsize::new(turn), open: AtomicUsize::new(0), open_max }
    }

    /// Calls the next frontend: its status, and when the call was sent. None: there was no answer.
    pub async fn call(&self, request: &[u8]) -> Option<(u16, Instant)> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let frontend = self.members.get(turn % self.members.len())?;
        let mut connection = match self.idle(frontend) {
            Some(idle) => idle,
            None => self.connect(frontend.address).await?,
        };
        let sent = Instant::now();
        match connection.ask(request).await {
            Ok(status) => {
                frontend.idle.lock().push((connection, Instant::now()));
                Some((status, sent))
            }
            Err(_) => {
                self.open.fetch_sub(1, Ordering::Relaxed);
                None
            }
        }
    }

    /// The connection to it that was used last, unless that is so long ago that the frontend may close it at any moment.
    fn idle(&self, frontend: &Frontend) -> Option<Connection> {
        let mut idle = frontend.idle.lock();
        let (connection, since) = idle.pop()?;
        if since.elapsed() < IDLE_MAX {
            return Some(connection);
        }
        // Those below it are idle for even longer.
        self.open.fetch_sub(1 + idle.len(), Ordering::Relaxed);
        idle.clear();
        None
    }

    async fn connect(&self, address: SocketAddr) -> Option<Connection> {
        if self.open.fetch_add(1, Ordering::Relaxed) < self.open_max
            && let Ok(connection) = Connection::open(address).await
        {
            return Some(connection);
        }
        self.open.fetch_sub(1, Ordering::Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_caller_does_its_share_on_a_thread_of_its_own() {
        let callers = Callers::start(&[([127, 0, 0, 1], 1).into()], None).unwrap();
        let names = callers.all(|number, _| async move {
            // Where a task that it spawns runs, too.
            let name = async { thread::current().name().map(str::to_owned) };
            (number, tokio::spawn(name).await.unwrap())
        });
        let expected: Vec<_> = (0..callers.count()).map(|n| (n, Some(format!("caller-{n}")))).collect();
        assert_eq!(names.await.unwrap(), expected);
        assert!(Callers::start(&[], None).is_err(), "there must be somebody to call");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn callers_with_processors_of_their_own_run_on_no_other_and_leave_others_where_they_are() {
        let here = || thread::available_parallelism().unwrap().get();
        let before = here();
        let Some([_, own]) = Cores::halves() else { return };
        let callers = Callers::start(&[([127, 0, 0, 1], 1).into()], Some(&own)).unwrap();
        assert_eq!(callers.count(), own.count());
        // It counts those that the thread may use.
        assert_eq!(callers.all(|_, _| async move { here() }).await.unwrap(), vec![own.count(); own.count()]);
        assert_eq!(here(), before);
    }

    #[tokio::test]
    async fn a_call_beyond_the_connections_and_one_that_nobody_takes_have_no_answer() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let silent_address = silent.local_addr().unwrap();
        let frontends = Arc::new(Frontends::new(&[silent_address], 0, 1));
        let waits = tokio::spawn({
            let frontends = Arc::clone(&frontends);
            async move { frontends.call(b"x").await }
        });
        let (stream, _) = silent.accept().await.unwrap();
        assert_eq!(frontends.call(b"x").await, None, "its only connection is in use");
        drop(stream);
        assert_eq!(waits.await.unwrap(), None);
        drop(silent);
        assert_eq!(frontends.call(b"x").await, None);
        assert_eq!(frontends.open.load(Ordering::Relaxed), 0);
    }
}
