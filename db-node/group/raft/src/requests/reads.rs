//! Serves linearizable reads from the local state, by ReadIndex.
//!
//! A batch of queries shares one ReadIndex round, which starts after the last of them arrived. A `Window`
//! bounds and paces the rounds in flight.
//!
//! Queries run speculatively during the round. The results are released only if their state had reached the
//! read index: it then held every write acknowledged before the queries arrived, and nothing uncommitted.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use agora_group_replica::handle::{Failure, Query};
use agora_group_replica::membership::REMOVED;
use agora_group_replica::replica::{QUERY_CHUNK, Replica, Response, respond};
use agora_group_replica::runtime;
use agora_machine::Timestamp;
use agora_sabotage::Guarantee;
use futures::future::{Either, select};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::read_index::ReadIndex;
use super::window::{Slot, Window};
use crate::view::View;

const DEADLINE: Duration = Duration::from_secs(5);
/// A ReadIndex round is retried after this time.
const READ_INDEX_TIMEOUT: Duration = Duration::from_millis(2000);
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// Queries per ReadIndex round.
const BATCH: usize = 2048;
/// Batches that wait for their read index, or for the state to reach it.
const IN_FLIGHT: usize = 16;
/// Under load, yielding lets other connections add queries that would otherwise need another round.
const BATCHING_YIELDS: usize = 2;
/// Time slice for answering on the async worker, checked between chunks. The task then yields, so that
/// messages and responses are sent.
const INLINE_SLICE: Duration = Duration::from_micros(400);
/// Slices before the rest moves to blocking threads, which cost 50% more per query but run in parallel.
const INLINE_SLICES: usize = 4;
/// Queries per blocking task.
const BLOCKING_CHUNK: usize = 64;
/// Speculative results per batch.
const SPECULATIVE_MAX: usize = 256;

#[derive(Clone)]
pub(crate) struct Reads {
    view: View,
    read_index: ReadIndex,
    applied: watch::Receiver<u64>,
    replica: Replica,
    /// Disables speculation. Under heavy writes, if the last batch had to wait for the state, the next one
    /// will too.
    was_behind: Arc<AtomicBool>,
}

impl Reads {
    /// `applied` must publish an index only after the replica has reached it.
    pub(crate) fn new(
        view: View,
        read_index: ReadIndex,
        applied: watch::Receiver<u64>,
        replica: Replica,
    ) -> Self {
        Reads { view, read_index, applied, replica, was_behind: Arc::default() }
    }

    /// Serves queries, and rejects new ones after `closing`.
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
            let mut waiting = VecDeque::from([first]);
            let turn = window.turn(&mut queries, &mut waiting, |_| 1).await;
            if waiting.len() + queries.len() > 1 {
                for _ in 0..BATCHING_YIELDS {
                    tokio::task::yield_now().await;
                }
            }
            let mut batch = Vec::from(waiting);
            while batch.len() < BATCH
                && let Ok(next) = queries.try_recv()
            {
                batch.push(next);
            }
            let (reads, slot) = (self.clone(), turn.map(|turn| turn.start(batch.len())));
            runtime::spawn(async move {
                let ready = reads.read_barrier(&batch, slot).await;
                drop(permit);
                match ready {
                    Ok(speculative) => reads.answer(batch, speculative).await,
                    Err(why) => {
                        for query in batch {
                            // The client may have given up.
                            let _ = query.answer.send(Err(Failure::Unavailable(why.clone())));
                        }
                    }
                }
            });
        }
        // Wait for the batches in flight.
        let _ = in_flight.acquire_many(u32::try_from(IN_FLIGHT).unwrap_or(1)).await;
    }

    /// Waits until the state includes every write acknowledged before this call. Frees `slot` once the read
    /// index is known. Returns the valid speculative results, for a prefix of the batch.
    async fn read_barrier(&self, batch: &[Query], slot: Option<Slot>) -> Result<Vec<Response>, String> {
        if agora_sabotage::breaks(Guarantee::FreshReads) {
            return Ok(Vec::new());
        }
        if self.view.is_removed() {
            return Err(REMOVED.into());
        }
        let deadline = Instant::now() + DEADLINE;
        let ready = async {
            let (at_least, mut speculative) = (*self.applied.borrow(), Vec::new());
            let index =
                match select(pin!(self.fetch_read_index()), pin!(self.speculate(batch, &mut speculative)))
                    .await
                {
                    // An error means that the node is stopping.
                    Either::Left((index, _)) => index?,
                    Either::Right((never, _)) => match never {},
                };
            drop(slot);
            let is_behind = at_least < index;
            self.was_behind.store(is_behind, Ordering::Relaxed);
            if is_behind {
                speculative.clear();
            }
            self.applied.clone().wait_for(|applied| *applied >= index).await.map(|_| speculative)
        };
        timeout_at(deadline, ready)
            .await
            .map_err(|_| match self.view.leader() {
                None => "the group has no leader",
                Some(_) => "no majority confirms the leader, or this node is too far behind it",
            })?
            .map_err(|_| "the node is stopping".into())
    }

    /// Runs a prefix of the batch until this future is dropped.
    async fn speculate(&self, batch: &[Query], speculative: &mut Vec<Response>) -> Infallible {
        let most = if self.was_behind.load(Ordering::Relaxed) { 0 } else { batch.len().min(SPECULATIVE_MAX) };
        for chunk in batch[..most].chunks(QUERY_CHUNK) {
            // Let messages go first, especially the ReadIndex request and its reply.
            tokio::task::yield_now().await;
            let Some(responses) = self.replica.try_query(Timestamp(self.view.now_ms()), chunk) else {
                break;
            };
            speculative.extend(responses);
        }
        std::future::pending().await
    }

    async fn fetch_read_index(&self) -> Result<u64, watch::error::RecvError> {
        let mut changes = self.view.leader_changes();
        loop {
            // Changes from here on end the pause below.
            changes.borrow_and_update();
            runtime::select! {
                confirmed = timeout(READ_INDEX_TIMEOUT, self.read_index.get()) => {
                    if let Ok(Some(index)) = confirmed {
                        return Ok(index);
                    }
                },
                // The old leader may never reply.
                changed = changes.changed() => {
                    changed?;
                    continue;
                },
            }
            runtime::select! {
                changed = changes.changed() => changed?,
                () = sleep(RETRY_DELAY) => {},
            }
        }
    }

    async fn answer(&self, batch: Vec<Query>, speculative: Vec<Response>) {
        let mut batch = batch.into_iter();
        respond(speculative, &mut batch);
        let now = Timestamp(self.view.now_ms());
        for _ in 0..INLINE_SLICES {
            let (before, until) = (batch.len(), Instant::now() + INLINE_SLICE);
            batch = self.replica.answer_now(now, batch.collect(), || Instant::now() < until).into_iter();
            // All are answered, or the state is locked.
            if [0, before].contains(&batch.len()) {
                break;
            }
            tokio::task::yield_now().await;
        }
        loop {
            let slice: Vec<Query> = batch.by_ref().take(BLOCKING_CHUNK).collect();
            if slice.is_empty() {
                return;
            }
            let replica = self.replica.clone();
            // Detached: the task responds to the clients itself.
            runtime::blocking(move || replica.answer(now, slice));
        }
    }
}
