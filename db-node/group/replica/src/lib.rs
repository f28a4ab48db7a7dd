//! What both replication protocols run on. It knows neither of their algorithms, nor the marketplace.
//!
//! Every module is for Agora's own crates. This is no API: it may change in any release. Use `agora-group`.
//!
//! Imports point down this table.
//!
//! | module | job |
//! |---|---|
//! | `recovery`, `reporter` | the first state of a new group; a member's report in the log |
//! | `replica` | the state machine in memory, with its stores |
//! | `handle` | the interface of a group |
//! | `status`, `diagnostics`, `membership`, `retention` | what a member publishes; member lists; how much log it keeps |
//! | `pacer` | when a batch of calls starts |
//! | `snapshot`, `peer`, `wal` | snapshot transfer; links between members; the WAL's writer |
//! | `machine`, `machine_version`, `log_clock` | any state machine behind one type; its version; log time |
//! | `alarms`, `news`, `lists` | conditions that need an operator; hints for callers that wait; limits on the lists in a message |
//! | `runtime` | the seam for deterministic simulation |

#[doc(hidden)]
pub mod alarms;
#[doc(hidden)]
pub mod compat;
#[doc(hidden)]
pub mod diagnostics;
#[doc(hidden)]
pub mod handle;
#[doc(hidden)]
pub mod lists;
#[doc(hidden)]
pub mod log_clock;
#[doc(hidden)]
pub mod machine;
#[doc(hidden)]
pub mod machine_version;
#[doc(hidden)]
pub mod membership;
#[doc(hidden)]
pub mod news;
#[doc(hidden)]
pub mod pacer;
#[doc(hidden)]
pub mod peer;
#[doc(hidden)]
pub mod recovery;
#[doc(hidden)]
pub mod replica;
#[doc(hidden)]
pub mod reporter;
#[doc(hidden)]
pub mod retention;
#[doc(hidden)]
pub mod runtime;
#[doc(hidden)]
pub mod snapshot;
#[doc(hidden)]
pub mod status;
#[cfg(test)]
#[path = "../../tests/support/mod.rs"]
mod support;
#[doc(hidden)]
pub mod wal;
