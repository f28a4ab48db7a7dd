//! A replicated state machine behind one handle.
//!
//! [`GroupHandle`] executes encoded commands and queries linearizably, over either rotating-sequencer atomic
//! broadcast or openraft, as [`Replication`] says. The crate drives any
//! `agora_machine::StateMachine`, and knows nothing of the marketplace or its clients.
//!
//! Three crates below it keep the protocols apart: `agora-group-raft`, `agora-group-sequencer`, and
//! `agora-group-replica`, on which both run.

mod member;
#[cfg(test)]
mod simulation;

pub use agora_broadcast::Bounds;
pub use agora_group_raft::Roster;
#[cfg(fuzzing)]
pub use agora_group_raft::fuzz_raft;
pub use agora_group_replica::alarms::{Alarms, Remedy};
pub use agora_group_replica::diagnostics::{Diagnostics, Era};
pub use agora_group_replica::handle::{Answer, Command, Failure, GroupHandle, Query, StoreStep};
pub use agora_group_replica::lists::{List, check_lists};
pub use agora_group_replica::machine::{FrozenState, MachineKind};
pub use agora_group_replica::membership::{
    Action, AnotherPlace, Changed, MemberOptions, Members, MembershipChange, Peers, RaftMember,
};
#[cfg(fuzzing)]
pub use agora_group_replica::peer::fuzz::fuzz_framing;
pub use agora_group_replica::peer::{PeerOptions, Timing};
pub use agora_group_replica::recovery::{RecoveryError, Seed};
pub use agora_group_replica::replica::history::{catch_history_failure, temporary_history};
pub use agora_group_replica::replica::{Replica, ReplicaError};
pub use agora_group_replica::reporter::Reporter;
pub use agora_group_replica::runtime::{spawn, wall_clock_ms};
pub use agora_group_replica::snapshot::needed_bytes;
pub use agora_group_replica::status::{GroupStatus, Protocol};
pub use agora_group_replica::trail::BRANCHES_NOTED;
#[cfg(fuzzing)]
pub use agora_group_sequencer::fuzz_broadcast;
pub use agora_group_sequencer::{BroadcastSettings, LinkFaults};
pub use member::{Replication, Running};
