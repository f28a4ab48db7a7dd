//! A cluster's status: each process's state, and what it reports about itself.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use agora_net::HostPort;
use agora_proto::alarm::{self, Kind};
use agora_proto::database::status_reply::Group;
use agora_proto::database::{RaftMember, StatusReply};
use agora_runtime::Role;
use serde::{Deserialize, Serialize};

/// A snapshot of all processes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The cluster's name.
    pub cluster: String,
    /// Its data directory.
    pub data: PathBuf,
    /// Its processes, in the cluster file's order.
    pub processes: Vec<ProcessStatus>,
}

impl ClusterStatus {
    /// The processes with this role.
    pub fn of_role(&self, role: Role) -> impl Iterator<Item = &ProcessStatus> {
        self.processes.iter().filter(move |process| process.role == role)
    }

    /// The responding node of a database with the highest applied position. A stray one comes last.
    pub fn furthest(&self, role: Role) -> Option<&ProcessStatus> {
        let responding = self.of_role(role).filter(|node| node.applied.is_some());
        responding.max_by_key(|node| (!node.stray, node.applied))
    }

    /// The node of a Raft group that says it leads the highest term with a leader. Followers may still name a
    /// dead one, and a deposed leader may not know it yet.
    pub fn acting_leader_of(&self, role: Role) -> Option<&ProcessStatus> {
        let nodes = || self.of_role(role).filter(|node| !node.stray);
        let claimants = nodes().filter(|node| node.raft_role.as_deref() == Some("leader"));
        let leader = claimants.max_by_key(|node| node.term)?;
        let is_deposed = nodes().any(|node| node.term > leader.term && node.leader.is_some());
        (!is_deposed).then_some(leader)
    }

    /// A group's voters, if its furthest node reports any.
    pub fn voters(&self, role: Role) -> Option<&Vec<String>> {
        self.furthest(role).filter(|node| !node.stray)?.voters.as_ref().filter(|all| !all.is_empty())
    }

    /// Whether a node's group works, and has it neither as a voter nor as a learner.
    pub(crate) fn is_no_member(&self, node: &ProcessStatus) -> bool {
        let lacks_it = |other: &ProcessStatus| {
            let mut members = other.voters.iter().chain(&other.learners).flatten();
            other.voters.is_some() && members.all(|name| *name != node.name)
        };
        let mut ready = self.of_role(node.role).filter(|other| other.ready).peekable();
        !node.ready && ready.peek().is_some() && ready.all(lacks_it)
    }

    /// The nodes that vote in a group or, if none reports the voters, all that the cluster file lists.
    pub(crate) fn voting(&self, role: Role) -> impl Iterator<Item = &ProcessStatus> {
        let voters = self.voters(role);
        self.of_role(role).filter(move |node| voters.is_none_or(|voters| voters.contains(&node.name)))
    }

    /// Whether alarms keep a group from serving until an operator acts: every node that runs has one, or those without
    /// one are no majority.
    pub fn awaits_operator(&self, role: Role) -> bool {
        let has_alarm = |node: &ProcessStatus| node.lasting_alarm().is_some();
        let runs = |node: &&ProcessStatus| node.up || node.answers();
        let lost = self.voting(role).filter(|node| has_alarm(node) || !runs(node));
        self.of_role(role).any(has_alarm)
            && !self.of_role(role).any(|node| node.ready)
            && (2 * lost.count() >= self.group_size(role) || self.of_role(role).filter(runs).all(has_alarm))
    }

    /// The number of a group's voters or, if no node reports them, of its nodes in the cluster file.
    pub(crate) fn group_size(&self, role: Role) -> usize {
        self.voters(role).map_or_else(|| self.of_role(role).count(), Vec::len)
    }

    /// The names of a database's nodes: those of the cluster file, and voters that were added with another machine's file.
    pub fn members(&self, role: Role) -> BTreeSet<&str> {
        let listed = self.of_role(role).map(|node| &node.name);
        listed.chain(self.voters(role).into_iter().flatten()).map(String::as_str).collect()
    }
}

/// Whether a process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    /// Running.
    Up,
    /// Frozen by SIGSTOP.
    Paused,
    /// Not running.
    Dead,
    /// Managed by another machine's launcher.
    Elsewhere,
    /// Unresponsive, and probed without a launcher.
    Silent,
}

impl std::fmt::Display for Condition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Condition::Up => "up",
            Condition::Paused => "paused",
            Condition::Dead => "dead",
            Condition::Elsewhere => "elsewhere",
            Condition::Silent => "silent",
        })
    }
}

/// A condition of a node that an operator should know of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// As in the metric's label, such as `no_room`.
    pub kind: String,
    /// The cause and the remedy.
    pub detail: String,
    /// Whether the node expects to end it without an operator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub automatic: bool,
}

impl Alarm {
    /// The alarms to show, of those that a node has raised.
    pub(crate) fn shown(mut raised: Vec<alarm::Alarm>) -> Vec<Alarm> {
        if raised.iter().any(|alarm| alarm.kind() == Kind::Deleted) {
            // The usual remedy is a restart, which would destroy what may be the last copy.
            for stuck in raised.iter_mut().filter(|alarm| alarm.kind() == Kind::Stuck) {
                stuck.detail = "it applies nothing; keep it running until you have a backup".into();
            }
        }
        raised
            .into_iter()
            .map(|it| Alarm { automatic: it.is_automatic, ..Alarm::new(it.kind(), it.detail) })
            .collect()
    }

    pub(crate) fn new(kind: Kind, detail: String) -> Alarm {
        Alarm { kind: label(kind), detail, automatic: false }
    }

    /// Whether it is of this kind.
    pub fn is(&self, kind: Kind) -> bool {
        self.kind == label(kind)
    }

    /// Whether the node stays unready until an operator acts.
    pub fn is_lasting(&self) -> bool {
        !self.automatic && [Kind::Foreign, Kind::Damaged, Kind::Deleted].into_iter().any(|kind| self.is(kind))
    }
}

fn label(kind: Kind) -> String {
    kind.as_str_name().trim_start_matches("KIND_").to_lowercase()
}

/// A snapshot of one process. The database fields are `None` for frontends, for a financial service of one member, and for unresponsive nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessStatus {
    /// Its name.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// Its advertised address.
    pub address: HostPort,
    /// Its process id, while it has one.
    pub pid: Option<u32>,
    /// Whether it runs.
    #[serde(rename = "state")]
    pub condition: Condition,
    /// Whether `condition` is [`Condition::Up`].
    pub up: bool,
    /// Whether it reports that it can serve.
    pub ready: bool,
    /// Why it is not ready.
    pub not_ready_because: Option<String>,
    /// Its exit status, if the exit was unexpected.
    pub died: Option<String>,
    /// Its Raft group's term, as this node knows it.
    pub term: Option<u64>,
    /// Its Raft group's leader, as this node knows it.
    pub leader: Option<String>,
    /// Its Raft role: leader, follower, candidate or learner.
    pub raft_role: Option<String>,
    /// Its group's voters, as this node knows them.
    pub voters: Option<Vec<String>>,
    /// The customer group's epoch, as this node knows it.
    pub epoch: Option<u64>,
    /// The node that started that epoch.
    pub epoch_coordinator: Option<String>,
    /// Why that epoch started. A restart forgets it.
    pub epoch_reason: Option<String>,
    /// Why this customer node is not in the roster.
    pub outside_because: Option<String>,
    /// The epoch's sequencers.
    pub roster: Option<Vec<String>>,
    /// The sequencer of the next slot.
    pub next_owner: Option<String>,
    /// This customer node's disk id.
    pub disk: Option<String>,
    /// The voting disk of each customer node, as this node knows it; empty if there is none.
    pub seats: Option<Vec<String>>,
    /// The group's learners, as this node knows them.
    pub learners: Option<Vec<String>>,
    /// The last position (slot or index) applied to the state.
    pub applied: Option<u64>,
    /// The last position known to be committed.
    pub committed: Option<u64>,
    /// The last position in the node's log.
    pub last: Option<u64>,
    /// The first position in the node's log.
    pub first: Option<u64>,
    /// The disk usage of a database node or of the ledger.
    pub disk_bytes: Option<u64>,
    /// The fsyncs of a database node or the financial service since it started.
    pub syncs: Option<u64>,
    /// The checksum of the node's whole state, if it was asked for.
    pub checksum: Option<String>,
    /// The cluster version in force at this node.
    pub cluster_version: Option<u32>,
    /// The members that keep it below the newest one that this node implements.
    pub version_held_by: Option<Vec<String>>,
    /// Space taken by idempotency keys that callers chose.
    pub dedup_bytes: Option<u64>,
    /// The limit of `dedup_bytes`.
    pub dedup_budget_bytes: Option<u64>,
    /// Client sessions on record.
    pub client_sessions: Option<u64>,
    /// The node's wall clock minus that of the machine that asked, less the reply's latency.
    pub clock_skew_ms: Option<i64>,
    /// Its alarms. Only a checkup asks a node that is ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alarms: Vec<Alarm>,
    /// Whether it belongs to another group than the shop's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stray: bool,
    /// Whether its probe timed out. Unlike a refused connection, that does not show that it is down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub late: bool,
    /// The network faults that name it, in words. Only its launcher knows them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub network_faults: Vec<String>,
    /// The id of the shop that it serves, if a checkup has found one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shop: Option<String>,
}

impl ProcessStatus {
    /// The status of a process that has not been probed.
    pub fn new(name: &str, role: Role, address: HostPort) -> Self {
        ProcessStatus {
            name: name.to_owned(),
            role,
            address,
            pid: None,
            condition: Condition::Dead,
            up: false,
            ready: false,
            not_ready_because: None,
            died: None,
            term: None,
            leader: None,
            raft_role: None,
            voters: None,
            epoch: None,
            epoch_coordinator: None,
            epoch_reason: None,
            outside_because: None,
            roster: None,
            next_owner: None,
            disk: None,
            seats: None,
            learners: None,
            applied: None,
            committed: None,
            last: None,
            first: None,
            disk_bytes: None,
            syncs: None,
            checksum: None,
            cluster_version: None,
            version_held_by: None,
            dedup_bytes: None,
            dedup_budget_bytes: None,
            client_sessions: None,
            clock_skew_ms: None,
            alarms: Vec::new(),
            stray: false,
            late: false,
            network_faults: Vec::new(),
            shop: None,
        }
    }

    /// Sets `condition` and `up`.
    pub fn set_condition(&mut self, condition: Condition) {
        self.condition = condition;
        self.up = condition == Condition::Up;
    }

    /// Whether it is known to run, and did not answer in time.
    pub fn is_slow(&self) -> bool {
        self.up && self.late
    }

    /// Whether it has an alarm of this kind.
    pub fn has(&self, kind: Kind) -> bool {
        self.alarms.iter().any(|alarm| alarm.is(kind))
    }

    /// An alarm that no wait will end.
    pub fn lasting_alarm(&self) -> Option<&Alarm> {
        self.alarms.iter().find(|alarm| alarm.is_lasting())
    }

    /// False if its disk is no voter's, as a new or a replaced one. `witness` is the member with the latest log.
    pub(crate) fn may_vote(&self, witness: &ProcessStatus) -> bool {
        let has_seat =
            witness.seats.as_ref().zip(self.disk.as_ref()).is_none_or(|(seats, disk)| seats.contains(disk));
        has_seat && self.raft_role.as_deref() != Some("learner")
    }

    /// Whether it has answered as the member of a group, ready or not.
    pub(crate) fn answers(&self) -> bool {
        self.ready || self.applied.is_some() || self.syncs.is_some()
    }

    /// A Raft node names its voters in its status, but a customer node only when it is inspected.
    pub(crate) fn set_customer_voters(&mut self, members: &[RaftMember]) {
        // Before this cluster version, the group's members are those of the cluster file.
        const RESIZABLE_SINCE: u32 = 7;
        let voters = voter_names(members);
        if self.role == Role::Customer && self.cluster_version >= Some(RESIZABLE_SINCE) && !voters.is_empty()
        {
            self.voters = Some(voters);
        }
    }

    pub(crate) fn set_alarms(&mut self, alarms: Vec<Alarm>) {
        self.alarms = alarms;
        self.stray = self.has(Kind::Foreign);
    }

    /// Copies the fields of a node's reply that say nothing of its group.
    pub(crate) fn set_readiness(&mut self, reply: &StatusReply) {
        self.ready = reply.ready;
        self.not_ready_because = Some(reply.not_ready_because.clone()).filter(|why| !why.is_empty());
        (self.disk_bytes, self.syncs) = (Some(reply.disk_bytes), Some(reply.syncs));
    }

    /// Copies the other fields.
    pub(crate) fn set_replication(&mut self, reply: StatusReply) {
        let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        self.applied = Some(reply.applied);
        self.last = Some(reply.last);
        self.first = Some(reply.first);
        self.checksum = non_empty(reply.checksum);
        if let Some(system) = reply.system {
            let here = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
            self.clock_skew_ms = Some(system.clock_ms.wrapping_sub(here).cast_signed());
            self.cluster_version = Some(system.cluster_version);
            self.version_held_by = Some(system.version_held_by);
            self.dedup_bytes = Some(system.dedup_bytes);
            self.dedup_budget_bytes = Some(system.dedup_budget_bytes);
            self.client_sessions = Some(system.client_sessions);
        }
        match reply.group {
            Some(Group::Raft(raft)) => {
                self.term = Some(raft.term);
                self.leader = non_empty(raft.leader);
                self.raft_role = non_empty(raft.role);
                let has_names = raft.voters.iter().all(|name| !name.is_empty());
                self.voters = Some(if has_names { raft.voters } else { voter_names(&raft.members) });
                self.learners = Some(raft.learners);
                self.committed = Some(raft.committed);
            }
            Some(Group::Broadcast(broadcast)) => {
                self.epoch = Some(broadcast.epoch_counter);
                self.epoch_coordinator = non_empty(broadcast.epoch_coordinator);
                self.epoch_reason = non_empty(broadcast.epoch_reason);
                self.outside_because = non_empty(broadcast.outside_because);
                self.roster = Some(broadcast.roster);
                self.next_owner = non_empty(broadcast.next_owner);
                self.disk = non_empty(broadcast.disk);
                self.seats = Some(broadcast.seats);
                self.learners = Some(broadcast.learners);
                self.committed = Some(broadcast.committed);
            }
            None => {}
        }
    }

    /// Its epoch or term, or 0 if unknown.
    pub fn epoch_or_term(&self) -> u64 {
        self.term.or(self.epoch).unwrap_or(0)
    }
}

/// A group that has not recorded a member's name knows it only from the cluster file, which may lack it.
pub(crate) fn name_of(member: &RaftMember) -> String {
    if member.name.is_empty() { format!("member id {}", member.seat) } else { member.name.clone() }
}

fn voter_names(members: &[RaftMember]) -> Vec<String> {
    members.iter().filter(|member| member.votes).map(name_of).collect()
}

/// One line for each distinct remark, prefixed with the names that it applies to.
pub fn group_remarks<'a>(remarks: impl Iterator<Item = (&'a str, String)>) -> Vec<String> {
    let mut names: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    remarks.for_each(|(name, remark)| names.entry(remark).or_default().push(name));
    names.iter().map(|(remark, names)| format!("{}: {remark}", names.join(", "))).collect()
}

/// What messages call all processes of a role.
pub fn tier_name(role: Role) -> String {
    match role {
        Role::Customer | Role::Product => format!("{role} database"),
        Role::Buyer | Role::Seller => format!("{role} frontends"),
        Role::Financial => format!("{role} service"),
    }
}

pub(crate) fn names(processes: &[&ProcessStatus]) -> String {
    processes.iter().map(|process| process.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// The names of an entry's commands in one line, such as `Reserve ×2, ChangePrice`.
pub fn count_names(commands: &[String]) -> String {
    let mut counts: Vec<(&String, usize)> = Vec::new();
    for name in commands {
        match counts.iter_mut().find(|(other, _)| *other == name) {
            Some((_, count)) => *count += 1,
            None => counts.push((name, 1)),
        }
    }
    let counted = counts
        .into_iter()
        .map(|(name, count)| if count > 1 { format!("{name} ×{count}") } else { name.clone() });
    if commands.is_empty() { "(empty)".into() } else { Vec::from_iter(counted).join(", ") }
}
