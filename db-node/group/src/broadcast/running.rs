//! A member that runs: how to see that it failed, and how to stop it.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::driver::Driver;
use super::fatal::Fatal;
use super::state_sync::StateSync;
use crate::wal::Writer;

/// How long a thread that has ended may take to tell why.
const TELLS_WITHIN: Duration = Duration::from_secs(1);

/// A member that runs. Dropping it stops the member too, but does not sync its state.
pub struct Running {
    stop: DropGuard,
    alarm: watch::Receiver<Option<String>>,
    tasks: Vec<JoinHandle<()>>,
    wal: Arc<Writer>,
    state_sync: StateSync,
    threads: Vec<thread::JoinHandle<()>>,
}

impl Running {
    pub(super) fn start(
        driver: Driver,
        tasks: Vec<BoxFuture<'static, ()>>,
        wal: Arc<Writer>,
        state_sync: StateSync,
        threads: Vec<thread::JoinHandle<()>>,
        (fatal, alarm): (Fatal, watch::Receiver<Option<String>>),
        stop: CancellationToken,
    ) -> Self {
        let (mut heard, token) = (alarm.clone(), stop.clone());
        tokio::spawn(async move {
            if heard.wait_for(Option::is_some).await.is_ok() {
                token.cancel();
            }
        });
        let driver = tokio::spawn(watch_over(tokio::spawn(driver.run(stop.clone())), fatal, stop.clone()));
        let spawn = |task| tokio::spawn(stop.clone().run_until_cancelled_owned(task).map(drop));
        let tasks = tasks.into_iter().map(spawn).chain([driver]).collect();
        Running { stop: stop.drop_guard(), alarm, tasks, wal, state_sync, threads }
    }

    /// Returns, with the reason, when the member can't go on. As long as it can, it does not return.
    pub async fn failed(&self) -> String {
        let mut alarm = self.alarm.clone();
        match alarm.wait_for(Option::is_some).await.map(|why| why.clone()) {
            Ok(Some(why)) => why,
            _ => std::future::pending().await,
        }
    }

    /// Stops the member: answers who still waits, ends the links, and makes the state durable.
    pub async fn stop(self) {
        let Running { stop, tasks, wal, state_sync, threads, .. } = self;
        stop.disarm().cancel();
        for task in tasks {
            if let Err(error) = task.await {
                tracing::error!(%error, "a task of the group died");
            }
        }
        // Only now is all applied that ever will be.
        let join = move || {
            drop((wal, state_sync));
            threads.into_iter().filter_map(|thread| thread.join().err()).count()
        };
        match tokio::task::spawn_blocking(join).await {
            Ok(0) => {}
            Ok(died) => tracing::error!(died, "threads of the group died"),
            Err(error) => tracing::error!(%error, "can't join the group's threads"),
        }
    }
}

/// A driver that ends without being told to has met a broken invariant, or a thread that it needs did.
async fn watch_over(driver: JoinHandle<()>, fatal: Fatal, stop: CancellationToken) {
    match driver.await {
        Err(error) => fatal.raise(format!("the protocol failed: {error}")),
        // The thread has let go of what the driver needs, and tells why in a moment.
        Ok(()) if !stop.is_cancelled() && timeout(TELLS_WITHIN, fatal.raised()).await.is_err() => {
            fatal.raise("a thread of the group ended".into());
        }
        Ok(()) => {}
    }
}
