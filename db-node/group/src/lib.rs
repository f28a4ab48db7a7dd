//! A replicated state machine behind one handle.
//!
//! [`GroupHandle`] executes encoded commands and queries linearizably, over either rotating-sequencer atomic
//! broadcast ([`broadcast`]) or openraft ([`raft`]). The crate drives any
//! `agora_machine::StateMachine`, and knows nothing of the marketplace or its clients.
//!
//! Three crates below it keep the protocols apart: `agora-group-raft`, `agora-group-sequencer`, and
//! `agora-group-replica`, on which both run.

mod compat;
mod member;
#[cfg(test)]
mod simulation;

#[doc(inline)]
#[allow(clippy::disallowed_types)]
pub use agora_group_replica::{
    compat::{GroupStatus, MovedMember, Protocol},
    diagnostics::{Diagnostics, Era},
    handle::{Answer, Command, Failure, GroupHandle, Query},
    machine::{FrozenState, MachineKind},
    machine_version::Unapplied,
    membership::{AnotherPlace, Members, RaftMember},
    peer::{PeerOptions, Timing},
    recovery::Seed,
    replica::history::{catch_history_failure, temporary_history},
    replica::{Replica, ReplicaError},
    reporter::Reporter,
    runtime::wall_clock_ms,
};
pub use compat::{RecoveryError, broadcast, raft};
#[cfg(fuzzing)]
pub use {
    agora_group_raft::internal::fuzz_raft, agora_group_replica::peer::fuzz::fuzz_framing,
    agora_group_sequencer::internal::fuzz_broadcast,
};

/// For Agora's own crates. This is no API: it may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use agora_broadcast::Bounds;
    pub use agora_group_replica::alarms::{Alarms, Remedy};
    pub use agora_group_replica::handle::StoreStep;
    pub use agora_group_replica::lists::{List, check_lists};
    pub use agora_group_replica::membership::{Changed, MemberOptions, MembershipChange, Peers};
    pub use agora_group_replica::runtime::spawn;
    pub use agora_group_replica::snapshot::needed_bytes;
    pub use agora_group_replica::status::{GroupStatus, Protocol};
    pub use agora_group_sequencer::internal::{BroadcastSettings, LinkFaults};

    pub use crate::member::{Replication, Running};
}
