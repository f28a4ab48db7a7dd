//! Restarts failed processes with exponential backoff.

use std::collections::BTreeSet;
use std::time::Duration;

use agora_admin::ClusterError;
use backon::{BackoffBuilder, ExponentialBuilder};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::process::{Life, Wanted};

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The backoff resets once a process has run for this long.
const BACKOFF_RESET: Duration = Duration::from_secs(120);

/// Supervises every local process, including those added later. Calls `report` for each exit or failed start.
pub fn supervise(cluster: &Cluster, report: fn(&str)) {
    let cluster = cluster.clone();
    tokio::spawn(async move {
        let mut watched = BTreeSet::new();
        let mut changes = cluster.inner.changes.subscribe();
        loop {
            let present = cluster.named_addresses();
            for (name, _) in present.difference(&watched) {
                if let Ok(life) = cluster.watch(name) {
                    tokio::spawn(restart_on_failure(cluster.clone(), name.clone(), life, report));
                }
            }
            watched = present;
            if changes.changed().await.is_err() {
                return;
            }
        }
    });
}

/// Reports exits, and restarts a process that failed, as a node does on a full disk. A killed process stays
/// down, so that users can watch the failover.
async fn restart_on_failure(
    cluster: Cluster,
    name: String,
    mut life: watch::Receiver<Life>,
    report: fn(&str),
) {
    let log = cluster.logs().join(format!("{name}.log"));
    let backoff = ExponentialBuilder::new().with_min_delay(BACKOFF_MIN).with_max_delay(BACKOFF_MAX);
    let backoff = backoff.without_max_times();
    let (mut pauses, mut started) = (backoff.build(), Instant::now());
    while life.changed().await.is_ok() {
        let Life::Down { how, wanted } = life.borrow_and_update().clone() else { continue };
        if wanted == Wanted::Yes {
            if !cluster.inner.closed.is_cancelled() {
                report(&format!("{name} exited on request ({how})"));
            }
            continue;
        }
        let ended = format!("{name} exited unexpectedly ({how}); its log is {}", log.display());
        if !how.is_failure() {
            report(&ended);
            continue;
        }
        report(&format!("{ended}; restarting it"));
        if started.elapsed() >= BACKOFF_RESET {
            pauses = backoff.build();
        }
        for pause in pauses.by_ref() {
            sleep(pause).await;
            // It was restarted, and perhaps killed again, during the pause.
            if life.has_changed().unwrap_or(true) {
                break;
            }
            started = Instant::now();
            match cluster.restart_failed(&name).await {
                Err(error @ ClusterError::Spawn { .. }) => report(&error.to_string()),
                _ => break,
            }
        }
    }
}
