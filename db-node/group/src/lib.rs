//! A replicated state machine behind one handle.
//!
//! Two ways to replicate, one face: [`GroupHandle`] takes commands and queries as bytes and answers them linearizably, whether
//! the rotating-sequencer broadcast (`broadcast`) or openraft (`raft`) is behind it. It drives any
//! [`StateMachine`](agora_machine::StateMachine) and knows nothing of the marketplace, nor of who calls.

mod background;
pub mod broadcast;
mod compactor;
mod handle;
mod id_floor;
mod log_clock;
mod machine;
mod place;
pub mod raft;
mod recovery;
mod replica;
mod reporter;
mod room;
mod rules;
mod runtime;
#[cfg(test)]
mod simulation;
mod spool;
mod state_disk;

pub use handle::{
    Answer, Command, Failure, GroupHandle, GroupStatus, MovedMember, Protocol, Query, RaftMember,
};
pub use machine::{FrozenState, MachineKind};
pub use place::AnotherPlace;
pub use recovery::{RecoveryError, Seed};
pub use replica::{Replica, ReplicaError};
pub use reporter::Reporter;
pub use rules::Unapplied;
pub use runtime::wall_clock_ms;
