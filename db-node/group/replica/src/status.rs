//! A node's status, and how either protocol publishes it.

use agora_identity::Generation;
use agora_identity::advice::CLAIMED;
use agora_net::HostPort;
use agora_proto::alarm::Kind;
use tokio::sync::watch;

use crate::diagnostics::{Diagnostics, Era};
use crate::log_clock::LogClock;
use crate::membership::RaftMember;
use crate::peer::{Links, Notes};
use crate::retention::Retention;
use crate::snapshot::{Progress, needed_bytes};

const OLD_COPY: &str = "its data directory is an old copy, or is not known to be on the same branch as its peers', so it \
     takes no part in its group";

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
    /// The current address.
    pub address: HostPort,
    /// The move count. Of two addresses, the one with the higher count wins.
    pub moves: u32,
}

/// Whether a node lacks a quorum, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// It has one, or it needs none because it has left the group.
    NotMissing,
    Unreachable,
    /// Too few voters still have their disks, so progress would be unsafe.
    Lost,
}

/// Publishes a protocol's status, and adds the causes that an operator has to act on.
pub struct Publisher {
    status: watch::Sender<GroupStatus>,
    diagnostics: watch::Sender<Diagnostics>,
    links: Links,
    directory: String,
    pub(crate) snapshot: Progress,
    clock: LogClock,
    pub(crate) retention: Retention,
}

impl Publisher {
    pub fn new(links: Links, directory: String, snapshot: Progress, clock: LogClock) -> Publisher {
        let starting =
            GroupStatus { not_ready_because: Some("it is starting".into()), ..GroupStatus::default() };
        Publisher {
            status: watch::Sender::new(starting),
            diagnostics: watch::Sender::default(),
            links,
            directory,
            snapshot,
            clock,
            retention: Retention::default(),
        }
    }

    pub fn status(&self) -> watch::Receiver<GroupStatus> {
        self.status.subscribe()
    }

    pub(crate) fn notes(&self) -> &Notes {
        self.links.notes()
    }

    pub(crate) fn diagnostics(&self) -> watch::Receiver<Diagnostics> {
        self.diagnostics.subscribe()
    }

    /// Call it before publishing the era's first status, so that observers of that status find the record.
    pub fn record(&self, era: Era) {
        self.diagnostics.send_modify(|diagnostics| diagnostics.record(era));
    }

    pub fn publish(&self, mut status: GroupStatus, quorum: Quorum) {
        let (notes, refusal) = (self.links.notes(), self.snapshot_refusal());
        notes.update(status.applied, self.retention.snapshot_bytes());
        notes.alarms.set_from_replication(Kind::Damaged, notes.trail.has_left().then(|| OLD_COPY.into()));
        let generation = Generation(self.clock.system().map_or(0, |system| system.cluster.id_floor));
        notes
            .alarms
            .set_from_replication(Kind::Foreign, self.links.is_claimed(generation).then(|| CLAIMED.into()));
        notes.alarms.set_from_replication(Kind::NoRoom, refusal.clone());
        status.not_ready_because = refusal.or_else(|| self.cause(quorum)).or(status.not_ready_because);
        // A member that has just started is ready before it has any links. One that needs none calls nobody.
        let peers = self.links.heard();
        let connected = peers.iter().filter(|peer| peer.node.is_some()).count();
        notes.set_has_quorum(
            status.not_ready_because.is_none() && connected > 0 && 2 * connected >= peers.len(),
        );
        if let Some(why) = &mut status.not_ready_because {
            why.extend(self.snapshot.describe());
        }
        let unreachable = self.links.unreachable();
        self.diagnostics.send_modify(|diagnostics| diagnostics.unreachable = unreachable);
        self.status.send_replace(status);
    }

    fn snapshot_refusal(&self) -> Option<String> {
        let why = self.snapshot.refusal()?;
        // A transfer ends at the first chunk that does not fit, so only the peers know the whole size.
        let bytes =
            self.links.heard().iter().map(|peer| peer.note.snapshot_bytes).max().filter(|bytes| *bytes > 0);
        let whole =
            bytes.map(|bytes| format!(" (the whole snapshot needs about {} MiB)", needed_bytes(bytes) >> 20));
        Some(format!(
            "it refuses the snapshot that it needs to catch up, for lack of space in {}: {why}{}. Free space or enlarge \
             the disk, and it retries by itself",
            self.directory,
            whole.unwrap_or_default()
        ))
    }

    fn cause(&self, quorum: Quorum) -> Option<String> {
        match (quorum, self.links.refusal()) {
            (Quorum::NotMissing, _) | (Quorum::Unreachable, None) => None,
            (_, Some(why)) => {
                Some(format!("a peer refuses this node, whose data directory is {}: {why}", self.directory))
            }
            (Quorum::Lost, None) => Some(
                "too many voters have lost their disks for a majority: `agora health` gives the next step"
                    .into(),
            ),
        }
    }
}
