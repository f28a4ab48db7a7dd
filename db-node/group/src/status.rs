//! A node's status, and how either protocol publishes it.

use std::net::SocketAddr;

use tokio::sync::watch;

use crate::diagnostics::{Diagnostics, Era};
use crate::peer::Links;

/// What a node knows of its group; `applied`, `last` and `first` are slots or log indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// None: it serves. Else why it does not, for people.
    pub not_ready_because: Option<String>,
    /// Last position applied.
    pub applied: u64,
    /// Last position in the log.
    pub last: u64,
    /// First position still in the log.
    pub first: u64,
    /// Last position known to be committed.
    pub committed: u64,
    /// What only one protocol has.
    pub protocol: Option<Protocol>,
}

/// The part of a status that only one protocol has. Members are named by their index in the cluster file, or by their seat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The broadcast group.
    Broadcast {
        /// Counter and coordinator of the accepted epoch.
        epoch: (u64, usize),
        /// Who takes turns, in order.
        roster: Vec<usize>,
        /// Who owns the next unassigned slot.
        next_owner: usize,
        /// This node's incarnation.
        incarnation: u64,
        /// Why the epoch was begun; who has restarted since does not know.
        epoch_reason: Option<String>,
        /// Why this node takes no turns; none if it does.
        outside_because: Option<String>,
        /// The disk that this node speaks from.
        disk: String,
        /// Per member, the disk that counts in the group's decisions; none while the seat is vacant.
        seats: Vec<Option<String>>,
        /// Members that speak from a disk without a seat, as far as this node hears.
        learners: Vec<usize>,
        /// Members that have moved, as far as this node has heard.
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
        /// Who votes.
        voters: Vec<usize>,
        /// Who only learns.
        learners: Vec<usize>,
        /// All who have a seat.
        members: Vec<RaftMember>,
        /// One more than the log position of these members, if that is applied; else 0.
        members_since: u64,
        /// What the group is called, which is different for each founding; 0 if that is not known.
        group: u64,
    },
}

/// A member of the broadcast group that is not where the first cluster file had it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MovedMember {
    /// Its index.
    pub member: usize,
    /// Where it is.
    pub address: SocketAddr,
    /// How often it has moved: of two addresses the one with the higher number counts.
    pub moves: u32,
}

/// Who has a seat in an openraft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftMember {
    /// The seat.
    pub seat: usize,
    /// The node's name; empty if that was not written down.
    pub name: String,
    /// The address of its services.
    pub address: String,
    /// Whether the seat has a vote; if not, its node learns.
    pub votes: bool,
}

/// Whether a node's trouble is that it has no quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quorum {
    /// It has one, or it needs none because it has left the group.
    NotMissing,
    Unreachable,
    /// Too few voters still have their disks, so progress would be unsafe.
    Lost,
}

/// Publishes a protocol's status, and adds the causes that an operator has to act on.
pub(crate) struct Publisher {
    status: watch::Sender<GroupStatus>,
    diagnostics: watch::Sender<Diagnostics>,
    links: Links,
    directory: String,
}

impl Publisher {
    pub(crate) fn new(links: Links, directory: String) -> (Publisher, watch::Receiver<GroupStatus>) {
        let (status, published) = watch::channel(GroupStatus {
            not_ready_because: Some("it is starting".into()),
            ..GroupStatus::default()
        });
        (Publisher { status, diagnostics: watch::Sender::default(), links, directory }, published)
    }

    pub(crate) fn diagnostics(&self) -> watch::Receiver<Diagnostics> {
        self.diagnostics.subscribe()
    }

    /// Call it before publishing the era's first status, so that whoever sees that status finds the record.
    pub(crate) fn record(&self, era: Era) {
        self.diagnostics.send_modify(|diagnostics| diagnostics.record(era));
    }

    pub(crate) fn publish(&self, mut status: GroupStatus, quorum: Quorum) {
        status.not_ready_because = self.cause(quorum).or(status.not_ready_because);
        let unreachable = self.links.unreachable();
        self.diagnostics.send_modify(|diagnostics| diagnostics.unreachable = unreachable);
        self.status.send_replace(status);
    }

    fn cause(&self, quorum: Quorum) -> Option<String> {
        match (quorum, self.links.refusal()) {
            (Quorum::NotMissing, _) | (Quorum::Unreachable, None) => None,
            (_, Some(why)) => Some(format!("a peer refuses this node, whose data directory is {}: {why}", self.directory)),
            (Quorum::Lost, None) => Some("too many voters have lost their disks for a majority: restore those disks, or run `agora recover`".into()),
        }
    }
}
