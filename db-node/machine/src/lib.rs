//! What every replicated state machine of Agora is.
//!
//! A state machine is a pure function of its commands: `apply(state, command, time) → (state, response)`. It knows no disk,
//! no network, no clock and no other node; whoever replicates it (see the group crate), and whoever tests it, uses this
//! one trait. Its state lives in [`Table`]s and [`DenseTable`]s, which remember what changed since it was last asked, so that a batch of
//! commands becomes one atomic write to the state store, and whose clones share all rows, so that a
//! snapshot stalls nobody.

mod answers;
mod changes;
mod dense_map;
mod dense_table;
mod hash_parts;
mod prefetch;
mod record;
mod state_machine;
mod system;
mod table;

pub use answers::{ANSWER_OVERHEAD_BYTES, ANSWERS_BYTES_MAX, Answers, AnswersLoader, Remembered};
pub use changes::{Change, Changes, WriteChange};
pub use dense_map::{DenseMap, Serial};
pub use dense_table::{Amendable, DenseTable};
pub use hash_parts::{HashParts, Partitioned};
pub use prefetch::prefetch;
pub use record::{CorruptRecord, Record, TableId, decode, encode};
pub use state_machine::{Malformed, StateMachine, Timestamp};
pub use system::{
    CLUSTER_VERSION, Call, ClusterState, FIRST_CLUSTER_VERSION, Lookup, MemberReport, Summary, System,
    raise_id_floor, report_command,
};
pub use table::Table;
