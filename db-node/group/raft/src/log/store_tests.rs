//! Tests of the real writer thread, over a mock disk that records calls and blocks in `sync`.

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use agora_group_replica::wal::LogDisk;
use agora_storage::{LogBatch, StorageError};
use futures::FutureExt;
use futures::future::{join_all, select_all};
use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt};
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::change::{VOTE, position};
use crate::log::store::LogStore;
use crate::types::{Entry, LeaderId, LogId, Vote};

/// Appends submitted while the disk is busy.
const WAITING: u64 = 20;

#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// The appended positions.
    Write(Vec<u64>),
    Vote,
    Sync,
}

type Steps = Arc<Mutex<Vec<Step>>>;

#[derive(Debug)]
struct Disk {
    steps: Steps,
    syncing: UnboundedSender<()>,
    released: Mutex<Receiver<()>>,
}

impl LogDisk for Disk {
    fn write(&self, batch: LogBatch) -> Result<(), StorageError> {
        let positions: Vec<_> = batch.append.iter().map(|(position, _)| *position).collect();
        let vote = batch.meta.iter().any(|(name, _)| *name == VOTE).then_some(Step::Vote);
        let entries = (!positions.is_empty()).then_some(Step::Write(positions));
        self.steps.lock().extend(vote.into_iter().chain(entries));
        Ok(())
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.steps.lock().push(Step::Sync);
        // Once the test drops its channel ends, syncs no longer block.
        let _ = self.syncing.send(());
        let _ = self.released.lock().recv();
        Ok(())
    }

    fn read(&self, _: Range<u64>, _: usize) -> Result<Vec<(u64, Vec<u8>)>, StorageError> {
        Ok(Vec::new())
    }

    fn first(&self) -> Option<u64> {
        None
    }

    fn last(&self) -> Option<u64> {
        None
    }

    fn purged(&self) -> Option<u64> {
        None
    }

    fn meta(&self, _: &str) -> Option<Vec<u8>> {
        None
    }
}

/// Returns the log, the recorded calls, a signal for each sync, and a sender that releases one. The log comes
/// first so that it is dropped last, since that joins its thread.
fn open() -> (LogStore, Steps, UnboundedReceiver<()>, Sender<()>) {
    let (syncing, syncs) = unbounded_channel();
    let (release, released) = channel();
    let steps = Steps::default();
    let disk = Disk { steps: Arc::clone(&steps), syncing, released: Mutex::new(released) };
    (LogStore::open(disk).unwrap(), steps, syncs, release)
}

fn entry(index: u64) -> Entry {
    Entry { log_id: LogId::new(LeaderId { term: 1, node_id: 1.into() }, index), payload: EntryPayload::Blank }
}

fn is_any_answered(changes: &mut [impl Future + Unpin]) -> bool {
    changes.iter_mut().any(|change| change.now_or_never().is_some())
}

/// Waits for a sync to begin, and asserts that none of `changes` has completed.
async fn until_syncing<A: Future<Output: Debug> + Unpin>(
    syncs: &mut UnboundedReceiver<()>,
    changes: &mut [A],
) {
    tokio::select! {
        biased;
        (answer, ..) = select_all(changes.iter_mut()) => panic!("answered before it was synced: {answer:?}"),
        sync = syncs.recv() => sync.unwrap(),
    }
    assert!(!is_any_answered(changes), "answered before it was synced");
}

#[tokio::test]
async fn appends_complete_after_their_sync_and_use_group_commit() {
    let (log, steps, mut syncs, release) = open();
    let append = |index| {
        let mut log = log.clone();
        Box::pin(async move { log.blocking_append([entry(index)]).await })
    };
    let mut first = [append(0)];
    until_syncing(&mut syncs, &mut first).await;

    let mut more: Vec<_> = (1..=WAITING).map(append).collect();
    assert!(!is_any_answered(&mut more));
    release.send(()).unwrap();
    let [first] = first;
    first.await.unwrap();
    until_syncing(&mut syncs, &mut more).await;
    drop(release);
    join_all(more).await.into_iter().for_each(|answer| answer.unwrap());
    let together = (1..=WAITING).map(position).collect();
    assert_eq!(*steps.lock(), [Step::Write(vec![1]), Step::Sync, Step::Write(together), Step::Sync]);
}

#[tokio::test]
async fn a_vote_is_answered_once_it_is_synced() {
    let (log, steps, mut syncs, release) = open();
    let mut voter = log.clone();
    let mut votes = [Box::pin(async move { voter.save_vote(&Vote::new(1, 1.into())).await })];
    until_syncing(&mut syncs, &mut votes).await;
    assert_eq!(*steps.lock(), [Step::Vote, Step::Sync]);
    drop(release);
    let [vote] = votes;
    vote.await.unwrap();
}

/// A quorum can commit entries, and a snapshot cover them, before this disk has them.
#[tokio::test]
async fn a_purge_does_not_overtake_the_appends_that_it_covers() {
    let (mut log, _, mut syncs, release) = open();
    log.append((0..5).map(entry), IOFlushed::noop()).await.unwrap();
    let mut purger = log.clone();
    let mut purges = [Box::pin(async move { purger.purge(entry(2).log_id).await })];
    until_syncing(&mut syncs, &mut purges).await;
    assert_eq!(log.purged(), None);
    drop(release);
    let [purge] = purges;
    purge.await.unwrap();
}

#[tokio::test]
#[should_panic(expected = "the vote decreased")]
async fn a_lower_vote_panics() {
    let (mut log, ..) = open();
    for term in [2, 1] {
        log.save_vote(&Vote::new(term, 1.into())).await.unwrap();
    }
}

#[tokio::test]
#[should_panic(expected = "does not continue the log")]
async fn an_append_that_leaves_a_gap_panics() {
    let (mut log, ..) = open();
    for index in [0, 2] {
        log.blocking_append([entry(index)]).await.unwrap();
    }
}
