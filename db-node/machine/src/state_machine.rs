//! The one trait between replication and the marketplace.

use std::sync::Arc;

use agora_proto::shop;
use bytes::Bytes;

use crate::changes::Changes;
use crate::declaration::Sender;
use crate::history::{History, HistoryRows};
use crate::record::{CorruptRecord, Record, TableId};
use crate::system::Summary;
use crate::time::Timestamp;

/// The bytes are not a valid command or query of this state machine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed: {0}")]
pub struct Malformed(pub String);

/// A deterministic state machine: the same commands, order and timestamps produce the same state and
/// responses on every node. `Clone` takes a consistent snapshot, and is cheap because the tables share
/// structure. It has none of the original's [changes](StateMachine::take_changes).
pub trait StateMachine: Clone + Default + Send + Sync + 'static {
    /// A constant that the last release expects in a peer's handshake and in its own WAL, as `rules`. Nothing depends on
    /// it here: a change in how commands are applied raises [`CLUSTER_VERSION`](crate::CLUSTER_VERSION).
    const RULES: u32 = 1;

    /// The machine's system tables, if it has any.
    fn system(&self) -> Option<Summary> {
        None
    }

    /// What those tables say about the group's shop.
    fn shop(&self) -> Option<&Arc<shop::State>> {
        None
    }

    /// The time of the last applied command, as far as the system tables record it.
    fn log_time(&self) -> Timestamp {
        self.system().map(|system| system.time).unwrap_or_default()
    }

    /// Validates a command before it enters the log.
    ///
    /// # Errors
    /// The bytes are not a command.
    fn check(command: &[u8]) -> Result<(), Malformed>;

    /// Whether these bytes are a command with the [effect](crate::Effect) of a write. Replicas record the answer, so it
    /// must never change.
    fn is_write(command: &[u8]) -> bool {
        Self::check(command).is_ok()
    }

    /// Who may send a command. Any answer will do for bytes that [`StateMachine::check`] refuses.
    fn command_sender(_command: &[u8]) -> Sender {
        Sender::Operator
    }

    /// The same for a query.
    fn query_sender(_query: &[u8]) -> Sender {
        Sender::Operator
    }

    /// Applies a command. One that is invalid or cannot be decoded, such as a later version's, changes
    /// nothing and gets a refusal as its response.
    fn apply(&mut self, now: Timestamp, command: &[u8]) -> Bytes;

    /// Applies a batch, which lets an implementation prefetch. The outcome must equal that of
    /// [`StateMachine::apply`] on each command, because nodes batch the same log differently.
    fn apply_all(&mut self, commands: &[(Timestamp, Bytes)]) -> Vec<Bytes> {
        commands.iter().map(|(now, command)| self.apply(*now, command)).collect()
    }

    /// The subjects of the last command or batch that a caller may be waiting for. They are no part of the state.
    fn news(&self) -> &[u64] {
        &[]
    }

    /// Answers a query from the current state.
    ///
    /// Expiry follows the time of the last applied command, which may be long ago if the group was idle or
    /// down. `local_now` is this node's current time. Use it only where a wrong clock is harmless.
    ///
    /// # Errors
    /// The bytes are not a query.
    fn query(&self, local_now: Timestamp, query: &[u8]) -> Result<Bytes, Malformed>;

    /// The maintenance command, if any, that is due by the unreliable local clock. Proposing it twice or late
    /// is harmless.
    fn maintenance(&self, local_now: Timestamp) -> Option<Bytes>;

    /// The changes since the last call, for one atomic write. The stored result may differ from
    /// [`StateMachine::records`], but must [load](StateMachine::load) as the same state.
    fn take_changes(&mut self) -> Changes;

    /// All records, lazily and in a fixed order. They make up a snapshot, and most of the checksum's input.
    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_>;

    /// Large indexes that queries read, as records in a fixed order. They are part of the checksum, so equal
    /// states must yield equal records, whether loaded or built by commands.
    fn indexes(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        Box::new(std::iter::empty())
    }

    /// Builds a state and its indexes from records.
    ///
    /// # Errors
    /// A record is malformed or violates an invariant.
    fn load(records: impl Iterator<Item = Record>) -> Result<Self, CorruptRecord>;

    /// As [`StateMachine::load`], with the history tables in `history`. Either that is empty and `records` are
    /// all records, or it holds the flushed tables and they are the [live ones](StateMachine::live_records).
    ///
    /// # Errors
    /// As [`StateMachine::load`].
    fn load_with(records: impl Iterator<Item = Record>, _history: &History) -> Result<Self, CorruptRecord> {
        Self::load(records)
    }

    /// The records that are not in history tables, in key order.
    fn live_records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        self.records()
    }

    /// The records of one table, and perhaps others, for an export. The default suits only a table in RAM.
    fn table(&self, id: TableId) -> Box<dyn Iterator<Item = Record> + '_> {
        let from_it = self.live_records().skip_while(move |record| record.table() != Ok(id));
        Box::new(from_it.take_while(move |record| record.table() == Ok(id)))
    }

    /// All history tables and their indexes. They are complete once the changes have been taken.
    fn history_rows(&mut self) -> Vec<&mut HistoryRows> {
        Vec::new()
    }

    /// Whether a command may read a history table, and so must not run on a thread that sends heartbeats. If
    /// this is false for each command of a batch before it is applied, the batch reads none.
    fn command_reads_history(&self, _command: &[u8]) -> bool {
        false
    }

    /// Whether a query reads more than a page of rows in RAM. It then runs on a snapshot, so that no command waits.
    fn is_long(&self, _query: &[u8]) -> bool {
        false
    }

    /// Whether a long query would wait for an index that is still being built. A node refuses it, so that another answers.
    fn is_premature(&self, _query: &[u8]) -> bool {
        false
    }
}
