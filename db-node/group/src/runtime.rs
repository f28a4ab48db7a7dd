//! The seam for deterministic simulation: tasks, threads, randomness and the wall clock.
//!
//! Production uses tokio and the OS. In unit tests, a `simulation` on the calling thread takes over, so that
//! a run depends only on its seed.

use std::future::Future;
#[cfg(not(test))]
use std::pin::Pin;
use std::time::Duration;
#[cfg(not(test))]
use std::time::{SystemTime, UNIX_EPOCH};

#[cfg(test)]
use tokio::sync::Semaphore;
use tokio::sync::mpsc;

#[cfg(not(test))]
pub(crate) use tokio::select;
#[cfg(not(test))]
pub(crate) use tokio::task::JoinHandle;

#[cfg(test)]
pub(crate) use crate::simulation::executor::{JoinHandle, SimulatedRuntime as OpenraftRuntime};
#[cfg(test)]
pub(crate) use biased_select as select;
#[cfg(not(test))]
pub(crate) use openraft_rt_tokio::TokioRuntime as OpenraftRuntime;

/// `tokio::select!` without its random branch order.
#[cfg(test)]
macro_rules! biased_select {
    ($($branches:tt)*) => { ::tokio::select! { biased; $($branches)* } };
}
#[cfg(test)]
pub(crate) use biased_select;

pub(crate) fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    #[cfg(test)]
    return crate::simulation::executor::spawn(task);
    #[cfg(not(test))]
    {
        // Boxing avoids instantiating tokio's task machinery for each future type.
        let task: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(task);
        tokio::spawn(task)
    }
}

/// Runs `work` on a blocking thread, even if the handle is dropped. Boxed as in [`spawn`].
pub(crate) fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    #[cfg(test)]
    return crate::simulation::executor::blocking(work);
    #[cfg(not(test))]
    tokio::task::spawn_blocking(Box::new(work) as Box<dyn FnOnce() -> T + Send>)
}

/// Runs a producer on a blocking thread, at most `ahead` items ahead. Its callback returns `false` once the
/// receiver is dropped.
pub(crate) fn produce<T: Send + 'static>(
    ahead: usize,
    make: impl FnOnce(&mut dyn FnMut(T) -> bool) + Send + 'static,
) -> mpsc::Receiver<T> {
    #[cfg(test)]
    let ahead = if crate::simulation::executor::is_running() { Semaphore::MAX_PERMITS } else { ahead };
    let (items, made) = mpsc::channel(ahead);
    drop(blocking(move || {
        make(&mut |item| {
            #[cfg(test)]
            if crate::simulation::executor::is_running() {
                return items.try_send(item).is_ok();
            }
            items.blocking_send(item).is_ok()
        });
    }));
    made
}

/// A random duration below `limit`, which must not be zero.
pub(crate) fn random_below(limit: Duration) -> Duration {
    #[cfg(test)]
    if let Some(random) = crate::simulation::executor::random_below(limit) {
        return random;
    }
    rand::Rng::random_range(&mut rand::rng(), Duration::ZERO..limit)
}

/// The milliseconds since the Unix epoch on this machine's clock.
pub(crate) fn system_clock_ms() -> u64 {
    #[cfg(test)]
    return crate::simulation::executor::clock_ms();
    #[cfg(not(test))]
    {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
    }
}

/// This node's wall clock, in ms since the Unix epoch.
pub fn wall_clock_ms() -> u64 {
    agora_sabotage::clock_ms(system_clock_ms())
}
