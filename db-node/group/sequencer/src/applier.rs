//! The thread that applies committed slots in batches, responds to their clients, and installs snapshots.

use std::sync::Arc;
use std::thread::JoinHandle;

use agora_broadcast::{Delivery, Epoch, Slot};
use agora_group_replica::handle::Failure;
use agora_group_replica::replica::{Applying, Replica, ReplicaError};
use agora_group_replica::snapshot::SnapshotFile;
use agora_group_replica::trail::Trail;
use agora_lineage::Entry;
use agora_machine::Timestamp;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::applied::Applied;
use crate::fatal::Fatal;
use crate::pending::{Responders, fail_all};
use crate::{lineage, position};

/// A full backlog blocks the driver, so the group commits no faster than it applies. It is large enough that
/// heartbeats go on while a command waits for the history store.
pub(crate) const BACKLOG_BYTES: u32 = 64 << 20;
/// What a slot takes in the backlog besides its commands.
const SLOT_BYTES: u32 = 256;
/// A batch takes no more slots once it has this many commands.
const BATCH_COMMANDS: usize = 4096;

/// Serializes state changes between this thread and the driver's fast path (`inline`).
pub(crate) type ApplyLock = Arc<Mutex<()>>;

/// The responders of a delivery's local requests, by request index.
pub(crate) type SlotResponders = Vec<(usize, Responders)>;

pub(crate) enum Job {
    /// A committed slot.
    Apply { delivery: Delivery, responders: SlotResponders, _backlog: OwnedSemaphorePermit },
    /// A snapshot up to `slot`, which was assigned in `epoch`.
    Install { slot: Slot, epoch: Epoch, file: SnapshotFile, done: oneshot::Sender<Result<(), String>> },
}

/// A slot's share of [`BACKLOG_BYTES`].
pub(crate) fn backlog_bytes(delivery: &Delivery) -> u32 {
    let commands = delivery.requests.iter().flat_map(|request| &request.commands);
    let bytes = commands.map(|command| size_of::<Bytes>() + command.len()).sum::<usize>();
    u32::try_from(bytes).unwrap_or(u32::MAX).saturating_add(SLOT_BYTES).min(BACKLOG_BYTES)
}

/// Starts the thread. It exits once the queue is closed and drained. A storage error or a panic is fatal.
pub(crate) fn start(
    replica: Replica,
    applied: Applied,
    apply_lock: ApplyLock,
    fatal: Fatal,
) -> std::io::Result<(mpsc::Sender<Job>, JoinHandle<()>)> {
    let (queue, jobs) = mpsc::channel((BACKLOG_BYTES / SLOT_BYTES) as usize);
    let run = move || {
        let _close = applied.close_guard();
        let applied = run(&replica, jobs, &applied, &apply_lock);
        applied.map_err(|error| format!("committed slots can't be applied: {error}"))
    };
    let thread = fatal.thread("applier", run)?;
    Ok((queue, thread))
}

fn run(
    replica: &Replica,
    mut jobs: mpsc::Receiver<Job>,
    applied: &Applied,
    apply_lock: &ApplyLock,
) -> Result<(), ReplicaError> {
    while let Some(first) = jobs.blocking_recv() {
        let _guard = apply_lock.lock();
        let mut batch = Batch::after(applied.slot());
        let mut next = Some(first);
        while let Some(Job::Apply { delivery, responders, .. }) = next {
            batch.add(replica.trail(), &delivery, responders);
            let takes_more = batch.commands.len() < BATCH_COMMANDS && replica.awaited() != Some(batch.slot.0);
            next = if takes_more { jobs.try_recv().ok() } else { None };
        }
        batch.apply(replica.lock(), applied)?;
        if let Some(Job::Install { slot, epoch, file, done }) = next {
            let installed = install(replica, applied, (slot, epoch), &file)?;
            // The receiver is dropped only at shutdown.
            let _ = done.send(installed);
        }
    }
    Ok(())
}

/// Slots that are applied together.
pub(crate) struct Batch {
    slot: Slot,
    /// The epoch that assigned the last slot.
    epoch: Option<Epoch>,
    entries: Vec<(Entry, Timestamp)>,
    commands: Vec<(Timestamp, Bytes)>,
    /// Each local request's offset in `commands`, and its responders.
    responders: Vec<(usize, Responders)>,
}

impl Batch {
    pub(crate) fn after(slot: Slot) -> Self {
        Batch { slot, epoch: None, entries: Vec::new(), commands: Vec::new(), responders: Vec::new() }
    }

    pub(crate) fn add(&mut self, trail: &Trail, delivery: &Delivery, responders: SlotResponders) {
        if delivery.slot <= self.slot {
            // A snapshot covered this slot, so its responses are unknown.
            let unknown = Failure::OutcomeUnknown("this node caught up from a snapshot".into());
            return responders.into_iter().for_each(|(_, responders)| fail_all(responders, &unknown));
        }
        let mut responders = responders.into_iter().peekable();
        let time = Timestamp(delivery.time_ms);
        for (index, request) in delivery.requests.iter().enumerate() {
            if let Some((_, responders)) = responders.next_if(|(of, _)| *of == index) {
                self.responders.push((self.commands.len(), responders));
            }
            self.commands.extend(request.commands.iter().map(|command| (time, command.clone())));
        }
        self.entries.push((lineage::delivered(trail, delivery), time));
        (self.slot, self.epoch) = (delivery.slot, Some(delivery.epoch));
    }

    pub(crate) fn apply(self, replica: Applying<'_>, applied: &Applied) -> Result<(), ReplicaError> {
        let Some(epoch) = self.epoch else { return Ok(()) };
        let responses = replica.apply(&self.entries, &self.commands, position::of(self.slot, epoch))?;
        applied.advance(self.slot);
        for (start, responders) in self.responders {
            for (answer, response) in responders.into_iter().zip(responses.iter().skip(start)) {
                // The client may have given up.
                let _ = answer.send(Ok(response.clone()));
            }
        }
        Ok(())
    }
}

/// Installs a snapshot unless the state already covers it. The inner error (invalid snapshot, full disk) goes
/// to the fetcher; the outer one (storage failure) is fatal.
fn install(
    replica: &Replica,
    applied: &Applied,
    (slot, epoch): (Slot, Epoch),
    file: &SnapshotFile,
) -> Result<Result<(), String>, ReplicaError> {
    if slot <= applied.slot() {
        return Ok(Ok(()));
    }
    let records = match file.records() {
        Ok(records) => records,
        Err(error) => return Ok(Err(error)),
    };
    let installed = replica.load(records).and_then(|state| {
        replica.admit(&state, slot.0)?;
        replica.install_loaded(state, position::of(slot, epoch))
    });
    if let Err(ReplicaError::Storage(error)) = &installed {
        file.note_failure(error);
    }
    match installed {
        Ok(()) => {
            lineage::locate(replica.trail(), slot, epoch);
            applied.advance(slot);
            Ok(Ok(()))
        }
        Err(ReplicaError::Storage(error)) if !error.is_full_disk() => Err(ReplicaError::Storage(error)),
        Err(error) => Ok(Err(error.to_string())),
    }
}
