//! Answers a node's queries from its own state, once the leader has said how far that must have come.
//!
//! Queries that wait together share one confirmation. It begins after the last of them came, which makes them linearizable.
//! One is asked for at a time: it costs as much as twenty searches, so what comes meanwhile had better wait and share the next.

use std::sync::Arc;
use std::time::Duration;

use agora_machine::Timestamp;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use agora_sabotage::Promise;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::read_index::ReadIndex;
use super::view::{REMOVED, View};
use crate::handle::{Failure, Query};
use crate::replica::Replica;
use crate::runtime;

/// How long a batch may take before its callers are told that it has failed.
const DEADLINE: Duration = Duration::from_secs(5);
/// How long a leader may take to confirm before it is asked again, or another one is.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(2000);
/// A pause between attempts to get a confirmation.
const PAUSE: Duration = Duration::from_millis(5);
/// Queries that share one confirmation, at most.
const BATCH: usize = 2048;
/// Batches that wait at a time, for their confirmation or until this node has applied what they have to see.
const UNDER_WAY: usize = 4;
/// For so long a batch waits for the confirmation before its own. One that takes longer may never come.
const TURN_WAIT: Duration = Duration::from_millis(10);
/// For so long, and to the end of those that are answered together, a batch is answered on the worker that has it. Another thread
/// would cost each query half as much again, but work beside this one, and keep no message waiting.
const AT_ONCE: Duration = Duration::from_micros(300);
/// Of the rest so many are answered by one thread in a row.
const SLICE: usize = 64;

/// What it takes to answer queries.
#[derive(Clone)]
pub(crate) struct Reads {
    pub(crate) view: View,
    pub(crate) read_index: ReadIndex,
    pub(crate) applied: watch::Receiver<u64>,
    pub(crate) replica: Replica,
}

impl Reads {
    /// Answers queries; once `closing`, no new ones.
    pub(crate) async fn run(self, mut queries: mpsc::Receiver<Query>, closing: CancellationToken) {
        let (under_way, asking) = (Arc::new(Semaphore::new(UNDER_WAY)), Arc::new(Semaphore::new(1)));
        loop {
            let first = runtime::select! {
                () = closing.cancelled(), if !queries.is_closed() => {
                    queries.close();
                    continue;
                },
                query = queries.recv() => query,
            };
            let Some(first) = first else { break };
            let Ok(permit) = Arc::clone(&under_way).acquire_owned().await else { return };
            let turn =
                timeout(TURN_WAIT, Arc::clone(&asking).acquire_owned()).await.ok().and_then(Result::ok);
            let mut batch = vec![first];
            while batch.len() < BATCH
                && let Ok(next) = queries.try_recv()
            {
                batch.push(next);
            }
            let reads = self.clone();
            runtime::spawn(async move {
                let ready = reads.get_ready(turn).await;
                drop(permit);
                match ready {
                    Ok(()) => reads.answer(batch),
                    Err(why) => {
                        for query in batch {
                            // Whoever no longer waits needs no answer.
                            let _ = query.answer.send(Err(Failure::Unavailable(why.clone())));
                        }
                    }
                }
            });
        }
        // Those that are under way still need their confirmation.
        let _ = under_way.acquire_many(u32::try_from(UNDER_WAY).unwrap_or(1)).await;
    }

    /// Waits until this node's state includes all that was acknowledged before this call. The turn to ask ends with the
    /// leader's answer.
    async fn get_ready(&self, turn: Option<OwnedSemaphorePermit>) -> Result<(), String> {
        if agora_sabotage::breaks(Promise::FreshReads) {
            return Ok(());
        }
        if self.view.is_removed() {
            return Err(REMOVED.into());
        }
        let deadline = Instant::now() + DEADLINE;
        let ready = async {
            // An error means that the node is stopping.
            let index = self.confirm().await?;
            drop(turn);
            self.applied.clone().wait_for(|applied| *applied >= index).await.map(drop)
        };
        timeout_at(deadline, ready)
            .await
            .map_err(|_| match self.view.leader() {
                None => "the group has no leader",
                Some(_) => "no majority confirms the leader, or this node is too far behind it",
            })?
            .map_err(|_| "the node is stopping".into())
    }

    async fn confirm(&self) -> Result<u64, watch::error::RecvError> {
        let mut changes = self.view.leader_changes();
        loop {
            // Changes from here on end the pause below.
            changes.borrow_and_update();
            runtime::select! {
                confirmed = timeout(CONFIRM_TIMEOUT, self.ask_leader()) => {
                    if let Ok(Some(index)) = confirmed {
                        return Ok(index);
                    }
                },
                // Whoever was asked leads no more, and may never answer.
                changed = changes.changed() => {
                    changed?;
                    continue;
                },
            }
            runtime::select! {
                changed = changes.changed() => changed?,
                () = sleep(PAUSE) => {},
            }
        }
    }

    async fn ask_leader(&self) -> Option<u64> {
        let leader = self.view.leader()?;
        if leader == self.view.me {
            return self.read_index.confirm(leader, None).await;
        }
        match self.view.links.request(leader, Request::ReadIndex(self.read_index.question())).await {
            Ok(Reply::ReadIndex(reply)) => reply.index,
            _ => None,
        }
    }

    fn answer(&self, batch: Vec<Query>) {
        let (now, until) = (Timestamp(self.view.now_ms()), Instant::now() + AT_ONCE);
        let mut batch = self.replica.answer_now(now, batch, || Instant::now() < until).into_iter();
        loop {
            let slice: Vec<Query> = batch.by_ref().take(SLICE).collect();
            if slice.is_empty() {
                return;
            }
            let replica = self.replica.clone();
            // Nobody waits for the thread: the answers say when it is done.
            runtime::blocking(move || replica.answer(now, slice));
        }
    }
}
