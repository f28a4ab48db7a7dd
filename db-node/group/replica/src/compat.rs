//! The released status and membership types, whose addresses are [interned](HostPort::intern), and the methods of
//! [`GroupHandle`] that take or return them.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::net::SocketAddr;
use std::sync::Arc;

use agora_machine::Malformed;
use agora_net::HostPort;
use tokio::sync::{mpsc, watch};

use crate::handle::{Command, GroupHandle, Query};
use crate::membership::{Action, Changed, MembershipChange, RaftMember};
use crate::status;

impl GroupHandle {
    /// Creates a handle over a driver's queues, whose capacities bound the waiting calls. `checksum`
    /// implements [`GroupHandle::checksum_at`], and runs on a blocking thread.
    pub fn new(
        check: fn(&[u8]) -> Result<(), Malformed>,
        commands: mpsc::Sender<Command>,
        queries: mpsc::Sender<Query>,
        status: watch::Receiver<GroupStatus>,
        checksum: Arc<dyn Fn(u64) -> (u64, u32) + Send + Sync>,
    ) -> Self {
        GroupHandle::over(
            check,
            commands,
            queries,
            Arc::new(move || inside(status.borrow().clone())),
            checksum,
        )
    }

    /// The latest published status.
    pub fn status(&self) -> GroupStatus {
        released(self.published_status())
    }

    /// Adds or removes a member of a broadcast group, and retries transient failures for about ten seconds. Any
    /// other group refuses: see `raft::Roster`.
    pub async fn resize(&self, change: SeatChange) -> Changed {
        self.change_members(change.into()).await
    }
}

/// A node's view of its group. Positions are slots or log indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// Why the node is not serving, for operators. `None` if it is.
    pub not_ready_because: Option<String>,
    /// Last position applied.
    pub applied: u64,
    /// Last position in the log.
    pub last: u64,
    /// First position still in the log.
    pub first: u64,
    /// Last position known to be committed.
    pub committed: u64,
    /// Protocol-specific details.
    pub protocol: Option<Protocol>,
}

/// The protocol-specific part of a status. Members are given by their ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The broadcast group.
    Broadcast {
        /// Counter and coordinator of the accepted epoch.
        epoch: (u64, usize),
        /// The sequencers, in turn order.
        roster: Vec<usize>,
        /// The owner of the next unassigned slot.
        next_owner: usize,
        /// This node's incarnation.
        incarnation: u64,
        /// Why the epoch began. Unknown after a restart.
        epoch_reason: Option<String>,
        /// Why this node is not in the roster. `None` if it is.
        outside_because: Option<String>,
        /// This node's disk id.
        disk: String,
        /// Each active member's voting disk, in id order. `None` for a vacancy.
        seats: Vec<Option<String>>,
        /// Members known to run on a disk that is not a voter.
        learners: Vec<usize>,
        /// Members known to have moved.
        moved: Vec<MovedMember>,
    },
    /// The openraft group.
    Raft {
        /// The current term.
        term: u64,
        /// The leader, if one is known.
        leader: Option<usize>,
        /// This node's role: "leader", "follower", "candidate", "learner" or "shutdown".
        role: &'static str,
        /// The voters.
        voters: Vec<usize>,
        /// The learners.
        learners: Vec<usize>,
        /// All voters and learners.
        members: Vec<RaftMember>,
        /// The membership's log index plus one, or 0 until it is applied.
        members_since: u64,
        /// The group id, unique to each bootstrap. 0 if unknown.
        group: u64,
    },
}

/// A broadcast member that has left its original address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MovedMember {
    /// The member id.
    pub member: usize,
    /// The current address, [interned](agora_net::HostPort::intern).
    pub address: SocketAddr,
    /// The move count. Of two addresses, the one with the higher count wins.
    pub moves: u32,
}

/// Defines a conversion between the statuses of two modules, which differ only in a moved member's address.
macro_rules! convert_status {
    ($name:ident, $from:ident => $to:ident, $address:expr) => {
        fn $name(status: $from::GroupStatus) -> $to::GroupStatus {
            let $from::GroupStatus { not_ready_because, applied, last, first, committed, protocol } = status;
            let convert = |$from::MovedMember { member, address, moves }| {
                Some($to::MovedMember { member, address: $address(address)?, moves })
            };
            let protocol = protocol.map(|protocol| match protocol {
                $from::Protocol::Broadcast {
                    epoch,
                    roster,
                    next_owner,
                    incarnation,
                    epoch_reason,
                    outside_because,
                    disk,
                    seats,
                    learners,
                    moved,
                } => $to::Protocol::Broadcast {
                    epoch,
                    roster,
                    next_owner,
                    incarnation,
                    epoch_reason,
                    outside_because,
                    disk,
                    seats,
                    learners,
                    moved: moved.into_iter().filter_map(convert).collect(),
                },
                $from::Protocol::Raft {
                    term,
                    leader,
                    role,
                    voters,
                    learners,
                    members,
                    members_since,
                    group,
                } => $to::Protocol::Raft {
                    term,
                    leader,
                    role,
                    voters,
                    learners,
                    members,
                    members_since,
                    group,
                },
            });
            $to::GroupStatus { not_ready_because, applied, last, first, committed, protocol }
        }
    };
}

convert_status!(inside, self => status, |address: SocketAddr| Some(address.into()));
// A member whose host name can't be interned is omitted.
convert_status!(released, status => self, |address: HostPort| address.intern().ok());

/// A [`MembershipChange`] with an [interned](HostPort::intern) address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeatChange {
    /// Adds a member.
    Add {
        /// A member id that was never used.
        seat: usize,
        /// The node's name.
        name: String,
        /// The address of its services.
        address: SocketAddr,
    },
    /// Removes a member. Name and address guard against a mistaken id.
    Remove {
        /// The member id.
        seat: usize,
        /// The expected name.
        name: String,
        /// The expected address, if it is to be checked.
        address: Option<SocketAddr>,
    },
}

impl SeatChange {
    /// [`MembershipChange::parse`], then [`HostPort::intern`].
    pub fn parse(seat: u64, name: String, address: &str, remove: bool) -> Result<SeatChange, String> {
        let MembershipChange { id: seat, name, action } =
            MembershipChange::parse(seat, name, address, remove)?;
        let intern = |address: HostPort| address.intern().map_err(|error| error.to_string());
        Ok(match action {
            Action::Add(at) => SeatChange::Add { seat, name, address: intern(at)? },
            Action::Remove(at) => SeatChange::Remove { seat, name, address: at.map(intern).transpose()? },
        })
    }
}

impl From<SeatChange> for MembershipChange {
    fn from(change: SeatChange) -> Self {
        let (id, name, action) = match change {
            SeatChange::Add { seat, name, address } => (seat, name, Action::Add(address.into())),
            SeatChange::Remove { seat, name, address } => {
                (seat, name, Action::Remove(address.map(Into::into)))
            }
        };
        MembershipChange { id, name, action }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_survives_the_released_type() {
        for (address, remove) in [("db6:7206", false), ("db6:7206", true), ("", true)] {
            let released = SeatChange::parse(5, "product-6".into(), address, remove).unwrap();
            assert_eq!(MembershipChange::parse(5, "product-6".into(), address, remove), Ok(released.into()));
        }
    }

    #[test]
    fn a_moved_members_host_name_survives_the_released_status() {
        let moved = vec![status::MovedMember { member: 2, address: "db2:7102".parse().unwrap(), moves: 3 }];
        let protocol = status::Protocol::Broadcast {
            epoch: (4, 1),
            roster: vec![1, 2],
            next_owner: 2,
            incarnation: 5,
            epoch_reason: Some("why".into()),
            outside_because: None,
            disk: "disk".into(),
            seats: vec![None],
            learners: vec![0],
            moved,
        };
        let status = status::GroupStatus { applied: 7, protocol: Some(protocol), ..Default::default() };
        assert_eq!(inside(released(status.clone())), status);
    }
}
