//! The Raft group: adapters between openraft and a replica. It knows nothing of the broadcast. See `docs/raft.md`.
//!
//! Imports point down this table.
//!
//! | module | job |
//! |---|---|
//! | `start`, `recovery` | starting and stopping a member; a new group from old data |
//! | `service`, `status`, `maintenance` | incoming RPCs; readiness; log compaction and maintenance |
//! | `membership` | bootstrap, learners, adding and removing members |
//! | `election` | the election timer and leadership transfer |
//! | `requests` | batching and pipelining of writes and reads |
//! | `network`, `snapshot` | outgoing RPCs; installing a snapshot |
//! | `view`, `validate` | the current leader and quorums; validation of peer messages |
//! | `state_machine`, `log`, `describe`, `rpc` | storage; lines for traces; typed requests over the links |
//! | `wire`, `config`, `types`, `group_id`, `lineage`, `async_runtime` | encodings and definitions |
//!
//! Invariants:
//!
//! - A vote or an entry is durable before it is acknowledged to openraft.
//! - The log is purged only below a position that the state store has made durable.
//! - A command is sent again only if it certainly did not enter the log.
//! - A read is served only after a quorum has confirmed the leader since the read began.

mod async_runtime;
mod config;
mod describe;
mod election;
#[cfg(any(test, fuzzing))]
mod fuzz;
mod group_id;
mod lineage;
mod log;
mod maintenance;
mod membership;
mod network;
mod recovery;
mod requests;
mod rpc;
mod service;
mod snapshot;
mod start;
mod state_machine;
mod status;
mod strangers;
#[cfg(test)]
mod suite_tests;
mod terms;
mod types;
mod validate;
mod view;
mod wire;
#[cfg(fuzzing)]
pub use fuzz::fuzz_raft;
pub use log::store::LogStore;
pub use membership::roster::Roster;
pub use recovery::{bootstrap, recover};
pub use start::{Loaded, Running, StartError, start, start_loaded};
