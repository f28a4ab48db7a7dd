//! Batches a node's commands and forwards them to the leader.
//!
//! Without a live leader, commands wait until their deadline. A command is resent only if it certainly did
//! not enter the log; otherwise it fails with an unknown outcome.

use std::collections::VecDeque;
use std::time::Duration;

use agora_group_replica::handle::{Command, Failure};
use agora_group_replica::membership::REMOVED;
use agora_group_replica::peer::LinkError;
use agora_group_replica::runtime;
use agora_proto::raft as pb;
use agora_proto::raft::forward_reply::Outcome;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::proposer::{DEPOSED_GRACE, Proposed, Proposer};
use crate::rpc::{BATCH_COMMANDS, Rpc};
use crate::types::NodeId;
use crate::view::View;

pub(crate) const DEADLINE: Duration = Duration::from_secs(5);
/// Commands buffered here, in addition to the handle's queue.
const WAITING_MAX: usize = 4096;
/// A batch takes no further command at this size.
const BATCH_BYTES: usize = 512 << 10;
/// Full batches in flight, at most.
const BATCHES_IN_FLIGHT: usize = 3;
/// A delayed command misses the next entry, so more batches may be in flight while they total less than a
/// full one.
const SMALL_BATCHES_IN_FLIGHT: usize = 64;
/// The delay before retrying after the leader was unavailable.
const RETRY_DELAY: Duration = Duration::from_millis(5);

struct Waiting {
    command: Command,
    deadline: Instant,
}

/// Commands that certainly did not enter the log.
type Retryable = Vec<Waiting>;

/// The total size of some batches.
#[derive(Clone, Copy, Default)]
struct Load {
    batches: usize,
    commands: usize,
    bytes: usize,
}

impl Load {
    fn of(batch: &[Waiting]) -> Load {
        let bytes = batch.iter().map(|one| one.command.command.len()).sum();
        Load { batches: 1, commands: batch.len(), bytes }
    }

    fn add(&mut self, other: Load) {
        self.batches += other.batches;
        self.commands += other.commands;
        self.bytes += other.bytes;
    }

    fn remove(&mut self, other: Load) {
        self.batches -= other.batches;
        self.commands -= other.commands;
        self.bytes -= other.bytes;
    }

    /// Whether one more batch may be in flight beside these.
    fn has_room(self) -> bool {
        let is_small = self.commands < BATCH_COMMANDS && self.bytes < BATCH_BYTES;
        self.batches < if is_small { SMALL_BATCHES_IN_FLIGHT } else { BATCHES_IN_FLIGHT }
    }
}

/// Forwards commands. After `closing`, it rejects new ones and exits once the rest are answered.
pub(crate) async fn run(
    view: View,
    proposer: Proposer,
    mut commands: mpsc::Receiver<Command>,
    closing: CancellationToken,
) {
    let mut in_flight = Load::default();
    // Large enough for every batch in flight.
    let (completions, mut completed) = mpsc::channel::<(Load, Retryable)>(SMALL_BATCHES_IN_FLIGHT);
    let mut leader_changes = view.leader_changes();
    let mut waiting: VecDeque<Waiting> = VecDeque::new();
    let mut pause_until = Instant::now();
    let mut open = true;
    while open || !waiting.is_empty() || in_flight.batches > 0 {
        // A command sent to a silent leader could not be retried on its successor.
        let leader = view.live_leader();
        expire(&mut waiting, leader.is_some());
        while waiting.len() < WAITING_MAX
            && let Ok(command) = commands.try_recv()
        {
            waiting.push_back(Waiting { command, deadline: Instant::now() + DEADLINE });
        }
        if view.is_removed() {
            fail_all(waiting.drain(..), &Failure::Unavailable(REMOVED.into()));
            if !open && in_flight.batches == 0 {
                return;
            }
        }
        // Read the clock once, or a pause that ends between two reads would be a lost wakeup.
        let now = Instant::now();
        let may_send = !waiting.is_empty() && in_flight.has_room() && now >= pause_until;
        if let Some(leader) = leader.filter(|_| may_send) {
            let batch = take_batch(&mut waiting);
            let load = Load::of(&batch);
            in_flight.add(load);
            let (view, proposer, completions) = (view.clone(), proposer.clone(), completions.clone());
            runtime::spawn(async move {
                let retryable = replicate(&view, &proposer, leader, batch).await;
                // It fails only if the node is stopping.
                let _ = completions.send((load, retryable)).await;
            });
            continue;
        }
        if may_send && view.leader().is_some() {
            // Poll: no event signals that a silent leader is back.
            pause_until = now + RETRY_DELAY;
        }
        let next_deadline = waiting.front().map_or(now + DEADLINE, |first| first.deadline);
        let wake = if pause_until > now { pause_until.min(next_deadline) } else { next_deadline };
        runtime::select! {
            () = closing.cancelled(), if !commands.is_closed() => commands.close(),
            command = commands.recv(), if open && waiting.len() < WAITING_MAX => match command {
                Some(command) => waiting.push_back(Waiting { command, deadline: Instant::now() + DEADLINE }),
                None => open = false,
            },
            Some((load, retryable)) = completed.recv() => {
                in_flight.remove(load);
                if !retryable.is_empty() {
                    pause_until = Instant::now() + RETRY_DELAY;
                    // Batches return in any order, and `expire` checks only the front.
                    waiting.extend(retryable);
                    waiting.make_contiguous().sort_by_key(|one| one.deadline);
                }
            },
            changed = leader_changes.changed(), if !waiting.is_empty() => {
                if changed.is_err() {
                    return fail_all(waiting, &Failure::Unavailable("the node is stopping".into()));
                }
                pause_until = Instant::now();
            },
            () = sleep_until(wake), if !waiting.is_empty() => {},
        }
    }
}

fn expire(waiting: &mut VecDeque<Waiting>, has_leader: bool) {
    let now = Instant::now();
    let expired = waiting.iter().take_while(|one| one.deadline <= now).count();
    if expired > 0 {
        let why =
            if has_leader { "the group is accepting commands too slowly" } else { "the group has no leader" };
        fail_all(waiting.drain(..expired), &Failure::Unavailable(why.into()));
    }
}

fn fail_all(waiting: impl IntoIterator<Item = Waiting>, failure: &Failure) {
    for one in waiting {
        answer(one, Err(failure.clone()));
    }
}

fn answer(waiting: Waiting, outcome: Result<Bytes, Failure>) {
    // The client may have given up.
    let _ = waiting.command.answer.send(outcome);
}

fn take_batch(waiting: &mut VecDeque<Waiting>) -> Vec<Waiting> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < BATCH_COMMANDS && bytes < BATCH_BYTES {
        match waiting.pop_front() {
            // The client gave up before it was sent.
            Some(left) if left.command.answer.is_closed() => {}
            Some(next) => {
                bytes += next.command.command.len();
                batch.push(next);
            }
            None => break,
        }
    }
    batch
}

/// Replicates a batch and responds to its clients. Returns the commands that are safe to retry.
async fn replicate(view: &View, proposer: &Proposer, leader: NodeId, batch: Vec<Waiting>) -> Retryable {
    let Some(deadline) = batch.iter().map(|one| one.deadline).max() else { return Vec::new() };
    let commands: Vec<Bytes> = batch.iter().map(|one| one.command.command.clone()).collect();
    let outcome = async {
        match leader == view.me {
            true => proposer.propose(commands).await,
            false => forward(view, leader, commands).await,
        }
    };
    let outcome = timeout_at(deadline, outcome).await;
    match outcome.unwrap_or_else(|_| Proposed::Unknown("timed out".into())) {
        Proposed::Applied(responses) if responses.len() == batch.len() => {
            for (one, response) in batch.into_iter().zip(responses) {
                answer(one, Ok(response));
            }
        }
        Proposed::NotLeader => return batch,
        Proposed::Overloaded => fail_all(batch, &Failure::overloaded()),
        Proposed::Applied(_) => {
            fail_all(batch, &Failure::OutcomeUnknown("the leader's reply does not match the request".into()));
        }
        Proposed::Unknown(why) => fail_all(batch, &Failure::OutcomeUnknown(why)),
    }
    Vec::new()
}

async fn forward(view: &View, leader: NodeId, commands: Vec<Bytes>) -> Proposed {
    let mut changes = view.leader_changes();
    let request = view.links.request(leader, Request::Forward(pb::Forward { commands }));
    let another = async {
        // An error means that the node is stopping.
        let _ = changes.wait_for(|now| now.node.is_some_and(|node| node != leader)).await;
        // After a leadership transfer the old leader is alive, and about to reply.
        sleep(
            DEPOSED_GRACE.max(view.links.failure_timeout(leader).saturating_sub(view.links.silence(leader))),
        )
        .await;
    };
    let reply = runtime::select! {
        reply = request => reply,
        // A frozen or partitioned old leader may never reply.
        () = another => Err(LinkError::Broken),
    };
    match reply {
        Ok(Reply::Forward(reply)) => match Outcome::try_from(reply.outcome) {
            Ok(Outcome::Applied) => Proposed::Applied(reply.responses),
            Ok(Outcome::NotLeader) => Proposed::NotLeader,
            Ok(Outcome::Overloaded) => Proposed::Overloaded,
            _ => Proposed::Unknown("leadership was lost".into()),
        },
        Ok(_) => Proposed::Unknown("unexpected reply from the leader".into()),
        Err(LinkError::Down) => Proposed::NotLeader,
        Err(error) => Proposed::Unknown(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_batches_are_in_flight_only_if_they_are_small() {
        let batches = |commands, bytes| {
            let mut in_flight = Load::default();
            while in_flight.has_room() {
                in_flight.add(Load { batches: 1, commands, bytes });
            }
            in_flight.batches
        };
        assert_eq!(batches(1, 100), 64);
        assert_eq!([64, BATCH_COMMANDS].map(|commands| batches(commands, 100)), [16, 3]);
        assert_eq!([64 << 10, BATCH_BYTES].map(|bytes| batches(1, bytes)), [8, 3]);
    }
}
