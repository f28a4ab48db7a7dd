//! The thread that periodically syncs the applied state, so that the log can be purged.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use agora_broadcast::Slot;
use agora_group_replica::replica::Replica;
use tokio::sync::watch;

use crate::applied::Applied;
use crate::fatal::Fatal;
use crate::position;

/// After a crash, changes since the last sync are replayed from the log.
const PERIOD: Duration = Duration::from_secs(2);

/// Dropping it makes the thread sync once more and exit.
pub(crate) struct StateSync {
    _alive: Sender<()>,
    /// The slot up to which the state is durable.
    pub(crate) durable: watch::Receiver<Slot>,
}

pub(crate) fn start(
    replica: Replica,
    applied: Applied,
    fatal: Fatal,
) -> std::io::Result<(StateSync, JoinHandle<()>)> {
    let (alive, ended) = channel();
    // The state that was loaded at startup may not have been synced yet.
    let (report, durable) = watch::channel(Slot(0));
    let run = move || run(&replica, &applied, &ended, &report);
    let thread = fatal.thread("state-sync", run)?;
    Ok((StateSync { _alive: alive, durable }, thread))
}

fn run(
    replica: &Replica,
    applied: &Applied,
    ended: &Receiver<()>,
    report: &watch::Sender<Slot>,
) -> Result<(), String> {
    loop {
        let last_time = !matches!(ended.recv_timeout(PERIOD), Err(RecvTimeoutError::Timeout));
        if applied.slot() > *report.borrow() {
            match replica.sync() {
                Ok(position) => drop(report.send_replace(position::slot(position.as_deref()))),
                Err(error) => return Err(format!("the state can't be made durable: {error}")),
            }
        }
        if last_time {
            return Ok(());
        }
    }
}
