//! The broadcast group: the I/O shell around the pure protocol of `agora_broadcast`. It knows nothing of Raft.
//!
//! One task, `driver`, owns the protocol. Bounded queues connect it to the rest.
//!
//! | module | job |
//! |---|---|
//! | `start`, `running` | starting, supervising and stopping a member |
//! | `intake`, `pending` | queued calls; requests in flight |
//! | `persist`, `records`, `restore` | writing, encoding and replaying the WAL |
//! | `lineage` | slots, as the record of the log's branches sees them |
//! | `applier`, `reader`, `inline` | threads that apply slots and answer queries; the fast path past them |
//! | `state_sync`, `maintenance` | periodic fsync of the state; maintenance commands |
//! | `inbox`, `outbox`, `wire`, `describe` | messages, their encoding, and their lines in traces |
//! | `handshake`, `address_book` | peer admission; addresses of moved members |
//! | `resizer`, `membership` | adding and removing members; their names and addresses |
//! | `donor`, `fetcher` | snapshots for a member that is behind the log |
//! | `recovery` | a new group from one surviving member |
//!
//! Invariants:
//!
//! - A command is acknowledged only once it is durable on a quorum and applied locally.
//! - A command with an unknown outcome is never reported as applied or rejected.
//! - A disk failure stops the node (`fatal`).

mod address_book;
mod applied;
mod applier;
mod describe;
mod donor;
mod driver;
mod event;
mod fatal;
mod fetcher;
#[cfg(any(test, fuzzing))]
mod fuzz;
mod handshake;
mod inbox;
mod inline;
mod intake;
mod lineage;
mod maintenance;
mod membership;
mod outbox;
mod pending;
mod persist;
mod position;
mod reader;
mod records;
mod recovery;
mod resizer;
mod restore;
mod running;
mod start;
mod state_sync;
mod status_report;
#[cfg(test)]
#[path = "../../tests/support/mod.rs"]
mod support;
mod wire;
pub use agora_net::faults::LinkFaults;
#[cfg(fuzzing)]
pub use fuzz::fuzz_broadcast;
pub use recovery::{bootstrap, recover};
pub use running::Running;
pub use start::{BroadcastSettings, StartError, start};
