//! What both replication protocols run on. It knows neither of their algorithms, nor the marketplace.
//!
//! Imports point down this table.
//!
//! | module | job |
//! |---|---|
//! | `recovery`, `reporter` | the first state of a new group; a member's report in the log |
//! | `replica` | the state machine in memory, with its stores |
//! | `handle`, `markers` | the interface of a group; when it begins a branch of its log |
//! | `status`, `diagnostics`, `membership`, `retention` | what a member publishes; member lists; how much log it keeps |
//! | `pacer` | when a batch of calls starts |
//! | `snapshot`, `peer`, `wal` | snapshot transfer; links between members; the WAL's writer |
//! | `trail`, `log_clock` | what a member knows about its own copy; log time |
//! | `machine`, `branches` | any state machine behind one type; the rows with its log's branches |
//! | `alarms`, `news`, `lists` | conditions that need an operator; hints for callers that wait; limits on the lists in a message |
//! | `runtime` | the seam for deterministic simulation |
#![allow(missing_docs)]

pub mod alarms;
mod branches;
pub mod diagnostics;
pub mod handle;
pub mod lists;
pub mod log_clock;
pub mod machine;
mod markers;
pub mod membership;
pub mod news;
pub mod pacer;
pub mod peer;
pub mod recovery;
pub mod replica;
pub mod reporter;
pub mod retention;
pub mod runtime;
pub mod snapshot;
pub mod status;
#[cfg(test)]
#[path = "../../tests/support/mod.rs"]
mod support;
pub mod trail;
pub mod wal;
