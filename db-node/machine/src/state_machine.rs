//! The one trait between replication and the marketplace.

use bytes::Bytes;

use crate::changes::Changes;
use crate::record::{CorruptRecord, Record};
use crate::system::Summary;

/// Log time in milliseconds. It starts as Unix time, follows elapsed time, and never goes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

/// These bytes are no command or no query of this state machine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed: {0}")]
pub struct Malformed(pub String);

/// A deterministic state machine: equal commands in equal order at equal times make equal states and equal responses on
/// every node. `Clone` is cheap (the tables share structure): it is how a consistent snapshot is taken.
pub trait StateMachine: Clone + Default + Send + Sync + 'static {
    /// Nodes that differ in this refuse each other, so raising it takes a full stop. A change in how commands
    /// are applied raises [`CLUSTER_VERSION`](crate::CLUSTER_VERSION) instead, which allows a rolling upgrade.
    const RULES: u32;

    /// The lowest `RULES` whose logs this machine replays exactly as their writers would have.
    const REPLAYS_FROM: u32 = Self::RULES;

    /// The machine's system tables, if it has any.
    fn system(&self) -> Option<Summary> {
        None
    }

    /// The time of the last applied command, as far as the system tables record it.
    fn log_time(&self) -> Timestamp {
        self.system().map(|system| system.time).unwrap_or_default()
    }

    /// Whether these bytes are a command, before they enter the log.
    ///
    /// # Errors
    /// `Malformed` says what is wrong with them.
    fn check(command: &[u8]) -> Result<(), Malformed>;

    /// Applies a command at a time. A command that breaks a rule gets a refusal for a response and changes nothing; so
    /// do bytes that are no command (a later version's, say).
    fn apply(&mut self, now: Timestamp, command: &[u8]) -> Bytes;

    /// Applies commands one after the other, with exactly the outcome of [`StateMachine::apply`] for each: nodes cut the same log
    /// into different batches. A machine that sees what is coming can fetch it from memory ahead.
    fn apply_all(&mut self, commands: &[(Timestamp, Bytes)]) -> Vec<Bytes> {
        commands.iter().map(|(now, command)| self.apply(*now, command)).collect()
    }

    /// Answers a query from the state as it is. What is over is over by the time of the last applied command, which in a group that
    /// was quiet or down may be long ago. `local_now` is this node's time: later than that by as long as it was, unless its
    /// clock is wrong, so it may only serve for what does no harm then.
    ///
    /// # Errors
    /// `Malformed` when the bytes are no query.
    fn query(&self, local_now: Timestamp, query: &[u8]) -> Result<Bytes, Malformed>;

    /// Answers queries, each exactly as [`StateMachine::query`] does. A machine that sees them all can fetch what they need from
    /// memory together.
    fn query_all(&self, local_now: Timestamp, queries: &[&[u8]]) -> Vec<Result<Bytes, Malformed>> {
        queries.iter().map(|query| self.query(local_now, query)).collect()
    }

    /// The maintenance command that is worth replicating at this (local, unreliable) time, if one is. Whoever asks may
    /// propose it; proposing it twice or late does no harm.
    fn maintenance(&self, local_now: Timestamp) -> Option<Bytes>;

    /// What changed since the last call, for one atomic write. A store that takes all of it in need not hold the very
    /// [records](StateMachine::records), but some that [load](StateMachine::load) as the same state.
    fn take_changes(&mut self) -> Changes;

    /// All records, in a fixed order, lazily: the state of a snapshot, and most of what a checksum is computed from.
    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_>;

    /// What queries read besides the records, if that is much: indexes, as records in a fixed order. It is the same for equal states,
    /// whether they were loaded or came about command by command, and belongs to their checksum.
    fn indexes(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        Box::new(std::iter::empty())
    }

    /// The state that these records make up, indexes rebuilt.
    ///
    /// # Errors
    /// `CorruptRecord` names the record that can't be read, or that breaks an invariant.
    fn load(records: impl Iterator<Item = Record>) -> Result<Self, CorruptRecord>;
}
