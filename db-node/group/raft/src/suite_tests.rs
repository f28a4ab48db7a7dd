//! openraft's own tests of storage, against this log and state machine.

use agora_group_replica::machine::MachineKind;
use agora_group_replica::replica::Replica;
use agora_machine::{Changes, CorruptRecord, Malformed, Record, StateMachine, Timestamp};
use agora_storage::{Directory, Identity, Medium};
use bytes::Bytes;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftLogReader, StorageError};
use tokio::sync::watch;

use crate::log::store::LogStore;
use crate::start::close_gap;
use crate::state_machine::StateMachineStore;
use crate::types::{Entry, LeaderId, LogId, TypeConfig};

/// The suite checks only positions and memberships.
#[derive(Clone, Debug, Default)]
struct Nothing;

impl StateMachine for Nothing {
    fn check(_: &[u8]) -> Result<(), Malformed> {
        Ok(())
    }
    fn apply(&mut self, _: Timestamp, command: &[u8]) -> Bytes {
        Bytes::copy_from_slice(command)
    }
    fn query(&self, _: Timestamp, query: &[u8]) -> Result<Bytes, Malformed> {
        Ok(Bytes::copy_from_slice(query))
    }
    fn maintenance(&self, _: Timestamp) -> Option<Bytes> {
        None
    }
    fn take_changes(&mut self) -> Changes {
        Changes::default()
    }
    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        Box::new(std::iter::empty())
    }
    fn load(_: impl Iterator<Item = Record>) -> Result<Self, CorruptRecord> {
        Ok(Nothing)
    }
}

struct Builder(Medium);

impl StoreBuilder<TypeConfig, LogStore, StateMachineStore, tempfile::TempDir> for Builder {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore, StateMachineStore), StorageError<TypeConfig>> {
        let root = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let directory = Directory::open_with(root.path(), &identity, self.0).unwrap();
        let log = LogStore::open(directory.log()).unwrap();
        let replica = Replica::open(MachineKind::of::<Nothing>(), directory.state()).unwrap();
        let machine = StateMachineStore::new(replica, log.clone(), watch::channel(0).0).unwrap();
        Ok((root, log, machine))
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn openrafts_storage_suite_passes_with_the_log_in_files() {
    Suite::test_all(Builder(Medium::Files)).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn openrafts_storage_suite_passes_with_the_log_in_sled() {
    Suite::test_all(Builder(Medium::Sled)).await.unwrap();
}

fn entry(index: u64) -> Entry {
    Entry { log_id: LogId::new(LeaderId { term: 1, node_id: 1.into() }, index), payload: EntryPayload::Blank }
}

/// openraft's suite truncates all or nothing.
#[tokio::test]
async fn a_truncation_keeps_the_prefix_and_allows_appends() {
    let (_root, mut log, _machine) = Builder(Medium::default()).build().await.unwrap();
    log.blocking_append((0..10).map(entry)).await.unwrap();
    log.truncate_after(Some(entry(6).log_id)).await.unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(entry(6).log_id));
    log.blocking_append((7..9).map(entry)).await.unwrap();
    assert_eq!(log.try_get_log_entries(0..20).await.unwrap(), (0..9).map(entry).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_gap_between_state_and_log_is_rejected() {
    let (_root, mut log, _machine) = Builder(Medium::default()).build().await.unwrap();
    log.blocking_append((0..10).map(entry)).await.unwrap();
    log.purge(entry(2).log_id).await.unwrap();
    let empty = tempfile::tempdir().unwrap();
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    let state = Directory::open(empty.path(), &identity).unwrap().state();
    let replica = Replica::open(MachineKind::of::<Nothing>(), state).unwrap();
    let refused = StateMachineStore::new(replica, log, watch::channel(0).0);
    assert!(refused.is_err_and(|why| why.contains("lost data")));
}

#[tokio::test]
async fn a_log_that_ends_before_the_state_resumes_after_it() {
    let (_root, mut log, mut machine) = Builder(Medium::default()).build().await.unwrap();
    let later =
        |index| Entry { log_id: LogId::new(LeaderId { term: 7, node_id: 1.into() }, index), ..entry(index) };
    log.blocking_append((0..10).map(later)).await.unwrap();
    machine.apply(futures::stream::iter([Ok((entry(15), None))])).await.unwrap();
    close_gap(log.clone(), &mut machine).await.unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(entry(15).log_id));
    log.blocking_append([entry(16)]).await.unwrap();
    assert_eq!(log.try_get_log_entries(0..20).await.unwrap(), [entry(16)]);
}
