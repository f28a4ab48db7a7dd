//! A replicated state machine behind one handle.
//!
//! Two ways to replicate, one face: [`GroupHandle`] takes commands and queries as bytes and answers them linearizably, whether
//! the rotating-sequencer broadcast (`broadcast`) or openraft (`raft`) is behind it. It drives any
//! [`StateMachine`](agora_machine::StateMachine) and knows nothing of the marketplace, nor of who calls.
//!
//! Both protocols run on `peer`, `snapshot`, `wal`, `status` and `replica`, which know neither of them.

pub mod broadcast;
mod compactor;
mod diagnostics;
mod handle;
mod id_floor;
mod log_clock;
mod machine;
mod peer;
mod place;
pub mod raft;
mod recovery;
mod replica;
mod reporter;
mod rules;
mod runtime;
#[cfg(test)]
mod simulation;
mod snapshot;
mod state_disk;
mod status;
mod wal;

pub use diagnostics::{Diagnostics, Era};
pub use handle::{Answer, Command, Failure, GroupHandle, Query};
pub use machine::{FrozenState, MachineKind};
pub use peer::{PeerOptions, Timing};
pub use place::AnotherPlace;
pub use recovery::{RecoveryError, Seed};
pub use replica::{Replica, ReplicaError};
pub use reporter::Reporter;
pub use rules::Unapplied;
pub use runtime::wall_clock_ms;
pub use status::{GroupStatus, MovedMember, Protocol, RaftMember};
