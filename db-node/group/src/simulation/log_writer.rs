//! The WAL writer as a task, with simulated disk latency.

use std::sync::Arc;
use std::time::Duration;

use agora_storage::{LogBatch, StorageError};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::executor::{self, QUIET};
use crate::wal::{Batch, DiskHealth, LogDisk, Queue, Write};

/// The maximum latency of a write or sync: normally, and during a spike.
const FAST: Duration = Duration::from_millis(3);
const SLOW: Duration = Duration::from_millis(400);
const SLOW_ONE_IN: u32 = 200;

/// The queue of a writer, if a simulation runs.
pub(crate) fn spawn(log: &Arc<dyn LogDisk>, health: &DiskHealth) -> Option<Queue> {
    if !executor::is_running() {
        return None;
    }
    let (writes, queue) = mpsc::unbounded_channel();
    executor::spawn(run(Arc::clone(log), health.clone(), queue));
    Some(Box::new(move |write| drop(writes.send(write))))
}

async fn run(log: Arc<dyn LogDisk>, health: DiskHealth, mut queue: mpsc::UnboundedReceiver<Box<dyn Write>>) {
    while let Some(first) = queue.recv().await {
        let (batch, writes) = Batch::gather(first, || queue.try_recv().ok());
        let outcome = write(&*log, &health, batch).await;
        health.end_write(&outcome);
        writes.into_iter().for_each(|write| write.complete(outcome.clone()));
    }
}

async fn write(log: &dyn LogDisk, health: &DiskHealth, batch: LogBatch) -> Result<(), Arc<StorageError>> {
    health.begin_write()?;
    take_time(log).await;
    log.write(batch)?;
    let slow = log.sync_latency();
    if !slow.is_zero() {
        sleep(slow).await;
    }
    take_time(log).await;
    Ok(log.sync()?)
}

async fn take_time(log: &dyn LogDisk) {
    let slow = executor::draw(|random| rand::Rng::random_ratio(random, 1, SLOW_ONE_IN)).unwrap_or(false);
    if let Some(time) =
        executor::random_below(if slow && executor::seed() != Some(QUIET) { SLOW } else { FAST })
        && time > FAST / 3
    {
        sleep(time).await;
    }
    while log.is_stalled() {
        sleep(FAST).await;
    }
}
