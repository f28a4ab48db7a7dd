//! Answers a node's queries from its own state, once the leader has said how far that must have come.
//!
//! Queries that wait together share one confirmation. It begins after the last of them came, which makes them linearizable.
//! Several confirmations are in flight, paced by a `Window`.
//!
//! While it is in flight the responses are worked out already, and kept back. They count if the state that they are of had come as far
//! as the leader then says: it has all that was acknowledged before the queries came, and nothing that is not committed.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use agora_machine::Timestamp;
use agora_sabotage::Promise;
use futures::future::{Either, select};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::read_index::ReadIndex;
use super::window::{Slot, Window};
use crate::handle::{Failure, Query};
use crate::raft::view::{REMOVED, View};
use crate::replica::{QUERIES_TOGETHER, Replica, Response, tell};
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
const IN_FLIGHT: usize = 16;
/// When several queries wait, other tasks go first so many times: those of other connections bring more, which would otherwise need
/// another confirmation.
const GATHERINGS: usize = 2;
/// For so long, and to the end of those that are answered together, what is left of a confirmed batch is answered on the worker that has
/// it. Then messages go first, and the responses leave.
const AT_ONCE: Duration = Duration::from_micros(400);
/// So many times. Another thread costs each query half as much again, but works beside this one.
const ROUNDS: usize = 4;
/// Of the rest so many are answered by one thread in a row.
const SLICE: usize = 64;
/// So many responses of a batch are kept back at most.
const EARLY_MAX: usize = 256;

/// What it takes to answer queries.
#[derive(Clone)]
pub(crate) struct Reads {
    view: View,
    read_index: ReadIndex,
    applied: watch::Receiver<u64>,
    replica: Replica,
    /// The last batch had to wait for the state. While much is written the next one will, too, and early responses would be in vain.
    was_behind: Arc<AtomicBool>,
}

impl Reads {
    /// `applied` tells an index only when the replica has come so far.
    pub(crate) fn new(
        view: View,
        read_index: ReadIndex,
        applied: watch::Receiver<u64>,
        replica: Replica,
    ) -> Self {
        Reads { view, read_index, applied, replica, was_behind: Arc::default() }
    }

    /// Answers queries; once `closing`, no new ones.
    pub(crate) async fn run(self, mut queries: mpsc::Receiver<Query>, closing: CancellationToken) {
        let (in_flight, window) = (Arc::new(Semaphore::new(IN_FLIGHT)), Window::new(self.view.links.clone()));
        loop {
            let first = runtime::select! {
                () = closing.cancelled(), if !queries.is_closed() => {
                    queries.close();
                    continue;
                },
                query = queries.recv() => query,
            };
            let Some(first) = first else { break };
            let Ok(permit) = Arc::clone(&in_flight).acquire_owned().await else { return };
            let slot = window.slot().await;
            if !queries.is_empty() {
                for _ in 0..GATHERINGS {
                    tokio::task::yield_now().await;
                }
            }
            let mut batch = vec![first];
            while batch.len() < BATCH
                && let Ok(next) = queries.try_recv()
            {
                batch.push(next);
            }
            let reads = self.clone();
            runtime::spawn(async move {
                let ready = reads.get_ready(&batch, slot).await;
                drop(permit);
                match ready {
                    Ok(early) => reads.answer(batch, early).await,
                    Err(why) => {
                        for query in batch {
                            // Whoever no longer waits needs no answer.
                            let _ = query.answer.send(Err(Failure::Unavailable(why.clone())));
                        }
                    }
                }
            });
        }
        // Those that are in flight still need their confirmation.
        let _ = in_flight.acquire_many(u32::try_from(IN_FLIGHT).unwrap_or(1)).await;
    }

    /// Waits until this node's state includes all that was acknowledged before this call. The slot is freed with the
    /// leader's answer. Returns the responses to as many of the first queries as have one already.
    async fn get_ready(&self, batch: &[Query], slot: Option<Slot>) -> Result<Vec<Response>, String> {
        if agora_sabotage::breaks(Promise::FreshReads) {
            return Ok(Vec::new());
        }
        if self.view.is_removed() {
            return Err(REMOVED.into());
        }
        let deadline = Instant::now() + DEADLINE;
        let ready = async {
            let (at_least, mut early) = (*self.applied.borrow(), Vec::new());
            let index = match select(pin!(self.confirm()), pin!(self.respond_early(batch, &mut early))).await
            {
                // An error means that the node is stopping.
                Either::Left((index, _)) => index?,
                Either::Right((never, _)) => match never {},
            };
            drop(slot);
            let is_behind = at_least < index;
            self.was_behind.store(is_behind, Ordering::Relaxed);
            if is_behind {
                early.clear();
            }
            self.applied.clone().wait_for(|applied| *applied >= index).await.map(|_| early)
        };
        timeout_at(deadline, ready)
            .await
            .map_err(|_| match self.view.leader() {
                None => "the group has no leader",
                Some(_) => "no majority confirms the leader, or this node is too far behind it",
            })?
            .map_err(|_| "the node is stopping".into())
    }

    /// Adds responses to the first queries, for as long as it is let.
    async fn respond_early(&self, batch: &[Query], early: &mut Vec<Response>) -> Infallible {
        let most = if self.was_behind.load(Ordering::Relaxed) { 0 } else { batch.len().min(EARLY_MAX) };
        for together in batch[..most].chunks(QUERIES_TOGETHER) {
            // Messages go first, above all the question to the leader and its answer.
            tokio::task::yield_now().await;
            let Some(responses) = self.replica.try_query(Timestamp(self.view.now_ms()), together) else {
                break;
            };
            early.extend(responses);
        }
        std::future::pending().await
    }

    async fn confirm(&self) -> Result<u64, watch::error::RecvError> {
        let mut changes = self.view.leader_changes();
        loop {
            // Changes from here on end the pause below.
            changes.borrow_and_update();
            runtime::select! {
                confirmed = timeout(CONFIRM_TIMEOUT, self.read_index.get()) => {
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

    async fn answer(&self, batch: Vec<Query>, early: Vec<Response>) {
        let mut batch = batch.into_iter();
        tell(early, &mut batch);
        let now = Timestamp(self.view.now_ms());
        for _ in 0..ROUNDS {
            let (before, until) = (batch.len(), Instant::now() + AT_ONCE);
            batch = self.replica.answer_now(now, batch.collect(), || Instant::now() < until).into_iter();
            // All are answered, or the state is not free.
            if [0, before].contains(&batch.len()) {
                break;
            }
            tokio::task::yield_now().await;
        }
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
