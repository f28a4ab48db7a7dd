//! The thread that applies committed slots: takes all that wait, one batch to the state machine and its store, then answers
//! the clients whose commands these were. Snapshots are installed here, too. The driver applies little slots itself (`direct`):
//! whoever changes the state holds the [`Turn`].

use std::sync::Arc;
use std::thread::JoinHandle;

use agora_broadcast::{Delivery, Epoch, Slot};
use agora_machine::Timestamp;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::applied::Applied;
use super::fatal::Fatal;
use super::position;
use super::waiting::{Answers, answer_all};
use crate::replica::ReplicaError;
use crate::snapshot::SnapshotFile;
use crate::{Failure, Replica};

/// Jobs that wait. When it is full the driver waits: a group commits no faster than it applies.
const QUEUE: usize = 1024;
/// A batch takes no more slots once it has this many commands.
const BATCH_COMMANDS: usize = 4096;

/// Whoever changes the state holds this meanwhile.
pub(super) type Turn = Arc<Mutex<()>>;

/// For some of a delivery's requests, by their index in it, the clients that wait for answers to their commands.
pub(super) type Answered = Vec<(usize, Answers)>;

/// Something for the state.
pub(super) enum Job {
    /// A committed slot.
    Apply { delivery: Delivery, answers: Answered },
    /// A state that covers all slots up to this one, assigned in this epoch, to be installed unless there is a later one already.
    Install { slot: Slot, epoch: Epoch, file: SnapshotFile, done: oneshot::Sender<Result<(), String>> },
}

/// Starts the thread. It ends when the senders are dropped and all is applied, or when the store fails or the state machine
/// panics, which is fatal.
pub(super) fn start(
    replica: Replica,
    applied: Applied,
    turn: Turn,
    fatal: Fatal,
) -> std::io::Result<(mpsc::Sender<Job>, JoinHandle<()>)> {
    let (queue, jobs) = mpsc::channel(QUEUE);
    let run = move || {
        let _end = applied.ends_with_holder();
        let applied = run(&replica, jobs, &applied, &turn);
        applied.map_err(|error| format!("committed slots can't be applied: {error}"))
    };
    let thread = fatal.thread("applier", run)?;
    Ok((queue, thread))
}

fn run(
    replica: &Replica,
    mut jobs: mpsc::Receiver<Job>,
    applied: &Applied,
    turn: &Turn,
) -> Result<(), ReplicaError> {
    while let Some(first) = jobs.blocking_recv() {
        let _turn = turn.lock();
        let mut batch = Batch::after(applied.slot());
        let mut next = Some(first);
        while let Some(Job::Apply { delivery, answers }) = next {
            batch.add(&delivery, answers);
            let takes_more = batch.commands.len() < BATCH_COMMANDS && replica.awaited() != Some(batch.slot.0);
            next = if takes_more { jobs.try_recv().ok() } else { None };
        }
        batch.apply(replica, applied)?;
        if let Some(Job::Install { slot, epoch, file, done }) = next {
            let installed = install(replica, applied, (slot, epoch), &file)?;
            // Who asked for it is gone only when the node stops.
            let _ = done.send(installed);
        }
    }
    Ok(())
}

/// Slots that are applied together.
pub(super) struct Batch {
    slot: Slot,
    /// The epoch in which the last of them was assigned.
    epoch: Option<Epoch>,
    commands: Vec<(Timestamp, Bytes)>,
    /// Where the commands of a request begin, and who waits for them.
    answers: Vec<(usize, Answers)>,
}

impl Batch {
    pub(super) fn after(slot: Slot) -> Self {
        Batch { slot, epoch: None, commands: Vec::new(), answers: Vec::new() }
    }

    pub(super) fn add(&mut self, delivery: &Delivery, answers: Answered) {
        if delivery.slot <= self.slot {
            // A snapshot has brought it already, and with it no answers.
            let unknown = Failure::OutcomeUnknown("this node caught up from a snapshot".into());
            return answers.into_iter().for_each(|(_, answers)| answer_all(answers, &unknown));
        }
        let mut answers = answers.into_iter().peekable();
        let time = Timestamp(delivery.time_ms);
        for (index, request) in delivery.requests.iter().enumerate() {
            if let Some((_, answers)) = answers.next_if(|(of, _)| *of == index) {
                self.answers.push((self.commands.len(), answers));
            }
            self.commands.extend(request.commands.iter().map(|command| (time, command.clone())));
        }
        (self.slot, self.epoch) = (delivery.slot, Some(delivery.epoch));
    }

    pub(super) fn apply(self, replica: &Replica, applied: &Applied) -> Result<(), ReplicaError> {
        let Some(epoch) = self.epoch else { return Ok(()) };
        let responses = replica.apply(&self.commands, position::of(self.slot, epoch))?;
        applied.advance(self.slot);
        for (start, answers) in self.answers {
            for (answer, response) in answers.into_iter().zip(responses.iter().skip(start)) {
                // Nobody waits any more when the client gave up.
                let _ = answer.send(Ok(response.clone()));
            }
        }
        Ok(())
    }
}

/// Installs a snapshot, unless the state covers all that it does. A bad one, or one for which there is no room, is told
/// to who took it; a store that fails is an error.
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
    match replica.try_install(records, position::of(slot, epoch)) {
        Ok(()) => {
            applied.advance(slot);
            Ok(Ok(()))
        }
        Err(ReplicaError::Storage(error)) if !error.is_full_disk() => Err(ReplicaError::Storage(error)),
        Err(error) => Ok(Err(error.to_string())),
    }
}
