//! A replicated state machine behind one handle.
//!
//! [`GroupHandle`] executes encoded commands and queries linearizably, over either rotating-sequencer atomic
//! broadcast ([`broadcast`]) or openraft ([`raft`]). The crate drives any
//! [`StateMachine`](agora_machine::StateMachine), and knows nothing of the marketplace or its clients.
//!
//! Both protocols run on `peer`, `snapshot`, `wal`, `status` and `replica`, which know neither of them.

pub mod broadcast;
mod diagnostics;
mod handle;
mod id_floor;
mod log_clock;
mod machine;
mod machine_version;
mod member_order;
mod peer;
pub mod raft;
mod recovery;
mod replica;
mod reporter;
mod restore_error;
mod runtime;
#[cfg(test)]
mod simulation;
mod snapshot;
mod status;
mod wal;

pub use diagnostics::{Diagnostics, Era};
pub use handle::{Answer, Command, Failure, GroupHandle, Query};
pub use machine::{FrozenState, MachineKind};
pub use machine_version::Unapplied;
pub use member_order::AnotherPlace;
pub use peer::{PeerOptions, Timing};
pub use recovery::{RecoveryError, Seed};
pub use replica::history::{catch_history_failure, temporary_history};
pub use replica::{Replica, ReplicaError};
pub use reporter::Reporter;
pub use runtime::wall_clock_ms;
pub use status::{GroupStatus, Members, MovedMember, Protocol, RaftMember};
#[cfg(fuzzing)]
pub use {broadcast::fuzz::fuzz_broadcast, peer::fuzz::fuzz_framing, raft::fuzz::fuzz_raft};
