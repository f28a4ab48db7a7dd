//! Supervision and graceful shutdown of a member.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use agora_group_replica::replica::Replica;
use agora_group_replica::runtime::{self, JoinHandle};
use agora_group_replica::wal::Writer;
use futures::future::{BoxFuture, FutureExt};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::driver::Driver;
use crate::fatal::Fatal;
use crate::state_sync::StateSync;

/// How long an exiting thread may take to report its error.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// A running member. Dropping it stops the member without syncing its state.
pub struct Running {
    stop: DropGuard,
    errors: watch::Receiver<Option<String>>,
    tasks: Vec<JoinHandle<()>>,
    wal: Arc<Writer>,
    replica: Replica,
    state_sync: StateSync,
    threads: Vec<thread::JoinHandle<()>>,
}

impl Running {
    pub(crate) fn start(
        driver: Driver,
        tasks: Vec<BoxFuture<'static, ()>>,
        (wal, replica): (Arc<Writer>, Replica),
        state_sync: StateSync,
        threads: Vec<thread::JoinHandle<()>>,
        (fatal, errors): (Fatal, watch::Receiver<Option<String>>),
        stop: CancellationToken,
    ) -> Self {
        let (mut raised, token) = (errors.clone(), stop.clone());
        runtime::spawn(async move {
            if raised.wait_for(Option::is_some).await.is_ok() {
                token.cancel();
            }
        });
        let driver = runtime::spawn(supervise(runtime::spawn(driver.run(stop.clone())), fatal, stop.clone()));
        let spawn = |task| runtime::spawn(stop.clone().run_until_cancelled_owned(task).map(drop));
        let tasks = tasks.into_iter().map(spawn).chain([driver]).collect();
        Running { stop: stop.drop_guard(), errors, tasks, wal, replica, state_sync, threads }
    }

    /// Waits for a fatal error, and returns its description.
    pub async fn failed(&self) -> String {
        let mut errors = self.errors.clone();
        match errors.wait_for(Option::is_some).await.map(|why| why.clone()) {
            Ok(Some(why)) => why,
            _ => std::future::pending().await,
        }
    }

    /// Shuts down gracefully: fails pending calls, closes the links and syncs the state.
    pub async fn stop(self) {
        let Running { stop, tasks, wal, replica, state_sync, threads, .. } = self;
        stop.disarm().cancel();
        for task in tasks {
            if let Err(error) = task.await {
                tracing::error!(%error, "a task of the group died");
            }
        }
        // The final sync comes after the driver has exited, so that no more slots are delivered.
        let join = move || {
            drop((wal, state_sync));
            let died = threads.into_iter().filter_map(|thread| thread.join().err()).count();
            replica.seal();
            died
        };
        match tokio::task::spawn_blocking(join).await {
            Ok(0) => {}
            Ok(died) => tracing::error!(died, "threads of the group died"),
            Err(error) => tracing::error!(%error, "can't join the group's threads"),
        }
    }
}

/// Raises a fatal error if the driver panics or exits without being stopped.
async fn supervise(driver: JoinHandle<()>, fatal: Fatal, stop: CancellationToken) {
    match driver.await {
        Err(error) => fatal.raise(format!("the protocol failed: {error}")),
        // A worker has closed its channel, and should be about to report the cause.
        Ok(()) if !stop.is_cancelled() && timeout(REPORT_TIMEOUT, fatal.raised()).await.is_err() => {
            fatal.raise("a thread of the group ended".into());
        }
        Ok(()) => {}
    }
}
