//! The seam for deterministic simulation: tasks, threads, randomness and the wall clock.
//!
//! They come from tokio and the OS, unless a test has installed a [`Simulator`] on the calling thread, so that its run
//! depends only on its seed. That is decided at run time, so one build serves both the simulator and real programs.

use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, UNIX_EPOCH};

use futures::future::BoxFuture;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// Stands in for tokio's scheduler and for the OS.
pub trait Simulator {
    fn spawn(&self, task: BoxFuture<'static, ()>);
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);
    fn random_below(&self, limit: Duration) -> Duration;
    fn random_id(&self) -> u128;
    fn clock_ms(&self) -> u64;
}

thread_local! {
    static SIMULATOR: Cell<Option<&'static dyn Simulator>> = const { Cell::new(None) };
}

/// Installs or removes the simulator of this thread.
pub fn set_simulator(simulator: Option<&'static dyn Simulator>) {
    SIMULATOR.set(simulator);
}

#[inline]
pub fn is_simulated() -> bool {
    SIMULATOR.get().is_some()
}

/// A limit that simulations and this crate's unit tests lower, so that their little data still exceeds it.
pub fn scaled<T>(real: T, small: T) -> T {
    if cfg!(test) || is_simulated() { small } else { real }
}

/// `tokio::select!`. In a simulation it polls the branches in order, because no seed decides tokio's random order.
#[macro_export]
macro_rules! deterministic_select {
    ($($branches:tt)*) => {
        if $crate::runtime::is_simulated() {
            ::tokio::select! { biased; $($branches)* }
        } else {
            ::tokio::select! { $($branches)* }
        }
    };
}
pub use deterministic_select as select;

pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_boxed(Box::pin(task))
}

/// Boxing avoids instantiating tokio's task machinery for each future type.
fn spawn_boxed<T: Send + 'static>(task: BoxFuture<'static, T>) -> JoinHandle<T> {
    let Some(simulator) = SIMULATOR.get() else { return JoinHandle::Tokio(tokio::spawn(task)) };
    let (give, result) = oneshot::channel();
    // Sending fails if the task is detached.
    simulator.spawn(Box::pin(async move { drop(give.send(task.await)) }));
    JoinHandle::Simulated(result)
}

/// Runs `work` on a blocking thread, even if the handle is dropped.
pub fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    blocking_boxed(Box::new(work))
}

fn blocking_boxed<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> JoinHandle<T> {
    let Some(simulator) = SIMULATOR.get() else {
        return JoinHandle::Tokio(tokio::task::spawn_blocking(work));
    };
    let (give, result) = oneshot::channel();
    simulator.spawn_blocking(Box::new(move || drop(give.send(work()))));
    JoinHandle::Simulated(result)
}

/// Runs a producer on a blocking thread, at most `ahead` items ahead. Its callback returns `false` once the
/// receiver is dropped.
pub(crate) fn produce<T: Send + 'static>(
    ahead: usize,
    make: impl FnOnce(&mut dyn FnMut(T) -> bool) + Send + 'static,
) -> mpsc::Receiver<T> {
    // A simulation has only one thread, so there the producer must never wait.
    let may_wait = !is_simulated();
    let (items, made) = mpsc::channel(if may_wait { ahead } else { Semaphore::MAX_PERMITS });
    drop(blocking(move || {
        make(&mut |item| {
            if may_wait { items.blocking_send(item).is_ok() } else { items.try_send(item).is_ok() }
        });
    }));
    made
}

/// A thread that is joined when this is dropped. Its owner must declare it after the channel whose end stops it.
#[derive(Debug)]
pub(crate) struct Thread(Option<std::thread::JoinHandle<()>>);

impl Thread {
    /// Fails in a simulation, because no seed would decide when the thread runs.
    pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> std::io::Result<Thread> {
        if is_simulated() {
            return Err(std::io::Error::other("a simulation has no threads"));
        }
        Ok(Thread(Some(std::thread::Builder::new().name(name.into()).spawn(run)?)))
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            // The panic hook has reported any panic.
            let _ = thread.join();
        }
    }
}

/// A random duration below `limit`, which must not be zero.
pub fn random_below(limit: Duration) -> Duration {
    match SIMULATOR.get() {
        Some(simulator) => simulator.random_below(limit),
        None => rand::Rng::random_range(&mut rand::rng(), Duration::ZERO..limit),
    }
}

/// A number that was never drawn before. It comes from the kernel, because the state of a generator in this process would be
/// rolled back with a virtual machine's memory.
pub(crate) fn random_id() -> u128 {
    match SIMULATOR.get() {
        Some(simulator) => simulator.random_id(),
        None => rand::Rng::random(&mut rand::TryRngCore::unwrap_err(rand::rngs::OsRng)),
    }
}

/// This node's wall clock, in ms since the Unix epoch.
pub fn wall_clock_ms() -> u64 {
    agora_sabotage::clock_ms(match SIMULATOR.get() {
        Some(simulator) => simulator.clock_ms(),
        None => u64::try_from(UNIX_EPOCH.elapsed().unwrap_or(Duration::ZERO).as_millis()).unwrap_or(u64::MAX),
    })
}

pub enum JoinHandle<T> {
    Tokio(tokio::task::JoinHandle<T>),
    Simulated(oneshot::Receiver<T>),
}

#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error(transparent)]
    Tokio(tokio::task::JoinError),
    #[error("its process was killed")]
    Killed,
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            JoinHandle::Tokio(handle) => Pin::new(handle).poll(context).map_err(JoinError::Tokio),
            JoinHandle::Simulated(result) => Pin::new(result).poll(context).map_err(|_| JoinError::Killed),
        }
    }
}
