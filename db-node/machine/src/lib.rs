//! The [`StateMachine`] trait and the tables that Agora's state machines are built from.
//!
//! A state machine is a pure function of its commands: `apply(state, command, time) → (state, response)`. It
//! knows no disk, network, clock or other node. Replication (the group crate) and tests drive it through the
//! same trait.
//!
//! Its state lives in [`Table`]s and [`DenseTable`]s. They track their changes, so a batch of commands
//! becomes one atomic write to the state store. Their clones are copy-on-write, so a snapshot does not stall
//! writes. What grows with time lives in [`HistoryTable`]s, which read through an interface to a store.

mod changes;
mod declaration;
mod dedup;
mod dense_map;
mod dense_table;
mod history;
mod prefetch;
mod record;
mod sorted_map;
mod state_machine;
pub mod steps;
mod system;
mod table;
mod time;

pub use changes::{Change, Changes, WriteChange};
pub use declaration::{CommandRow, Effect, OnFullDisk, QueryRow, Reads, Sender};
pub use dedup::{ANSWER_OVERHEAD_BYTES, DEDUP_BYTES_MAX, DedupLoader, DedupTable};
pub use dense_map::{DenseMap, Serial};
pub use dense_table::{DenseTable, HasDelta};
pub use history::{
    History, HistoryQueue, HistoryRows, HistoryStore, HistoryTable, HistoryView, MemoryHistory, Order,
};
pub use prefetch::prefetch;
pub use record::{CorruptRecord, Record, TableId, decode, encode, merge_by_key};
pub use sorted_map::SortedMap;
pub use state_machine::{Malformed, StateMachine};
pub use system::cluster::{BRANCHES, CHECKOUT, EDITS, EVENTS, IDENTITY, OPERATIONS, ORDERS, QUOTES, REPAIRS};
pub use system::repair::{GRANT_LASTS, repair_command};
pub use system::shop::shop_command;
pub use system::{
    CLUSTER_VERSION, Call, ClusterState, FIRST_CLUSTER_VERSION, LINEAGE, Lookup, Summary, System,
    raise_id_floor, report_command,
};
pub use table::Table;
pub use time::Timestamp;
