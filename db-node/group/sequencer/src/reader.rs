//! The threads that answer queries: wait until the read slot is applied, then ask the state machine.

use std::sync::Arc;
use std::thread::JoinHandle;

use agora_broadcast::Slot;
use agora_group_replica::handle::{Failure, Query};
use agora_group_replica::replica::Replica;
use agora_machine::Timestamp;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::applied::Applied;
use crate::fatal::Fatal;

/// Queued jobs, which the window of read rounds also bounds.
const QUEUE: usize = 64;
/// More would only contend for the state.
const THREADS_MAX: usize = 4;

/// Queries that share a read slot.
pub(crate) struct ReadJob {
    pub(crate) slot: Slot,
    /// The log time, sampled after the queries arrived.
    pub(crate) now: Timestamp,
    pub(crate) queries: Vec<Query>,
}

/// Starts the threads. They end when the sender is dropped and all queries are answered.
pub(crate) fn start(
    replica: &Replica,
    applied: &Applied,
    fatal: &Fatal,
) -> std::io::Result<(mpsc::Sender<ReadJob>, Vec<JoinHandle<()>>)> {
    let (queue, jobs) = mpsc::channel(QUEUE);
    let jobs = Arc::new(Mutex::new(jobs));
    let count = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let start = |_| {
        let (replica, applied, jobs) = (replica.clone(), applied.clone(), Arc::clone(&jobs));
        fatal.thread("reader", move || {
            run(&replica, &applied, &jobs);
            Ok(())
        })
    };
    Ok((queue, (0..count).map(start).collect::<std::io::Result<Vec<_>>>()?))
}

fn run(replica: &Replica, applied: &Applied, jobs: &Mutex<mpsc::Receiver<ReadJob>>) {
    loop {
        // One thread blocks on the queue, the others on its lock.
        let job = jobs.lock().blocking_recv();
        let Some(ReadJob { slot, now, queries }) = job else { return };
        if applied.wait(slot).is_ok() {
            replica.answer(now, queries);
        } else {
            let stopping = Failure::Unavailable("this node is stopping".into());
            queries.into_iter().for_each(|query| _ = query.answer.send(Err(stopping.clone())));
        }
    }
}
