//! The Raft group: adapters between openraft and a [`Replica`](crate::Replica). See `docs/raft.md`.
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
//! | `view`, `validate` | the current leader; validation of peer messages |
//! | `state_machine`, `log`, `rpc` | storage; typed requests over the links |
//! | `wire`, `quorum`, `config`, `types`, `group_id` | encodings and definitions |
//!
//! Invariants:
//!
//! - A vote or an entry is durable before it is acknowledged to openraft.
//! - The log is purged only below a position that the state store has made durable.
//! - A command is sent again only if it certainly did not enter the log.
//! - A read is served only after a quorum has confirmed the leader since the read began.

mod config;
mod election;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod group_id;
mod log;
mod maintenance;
mod membership;
mod network;
mod quorum;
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

pub use crate::peer::PeerService;
pub use membership::change::{Changed, MembershipChange};
pub use membership::compat::{SeatChange, Seats};
pub use membership::roster::{Roster, SEATS_MAX, VOTERS_MIN};
pub use recovery::{bootstrap, recover};
pub use service::RaftPeerService;
pub use start::{RaftOptions, Running, StartError, start, start_with};
#[cfg(test)]
pub(crate) use {
    log::store::LogStore,
    membership::{address_book::Peers, change::Action},
    start::{Loaded, start_loaded},
};
