//! The released forms that take a [`ClusterFile`], or hold an address as a `SocketAddr`.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use agora_db_client::internal::any_purchase;
use agora_net::{Address, AddressError, HostPort, Validity};
use agora_process::{ClusterFile, ClusterFileError, FreePorts, Role, Tls};
use agora_proto::database::{MovedMember, RaftMember};
use serde::{Deserialize, Serialize};

use crate::{
    Access, Alias, Checksums, Checkup, ClusterError, Condition, Endpoints, Health, Prober, Verdict,
    cluster_file, discovery, group, health, ports, status, tls, verify,
};

/// Defines [`ProcessStatus`] and its conversions, given the fields that need none.
macro_rules! process_status {
    ($($(#[$attribute:meta])+ $field:ident: $type:ty,)+) => {
        /// A snapshot of one process. The database fields are `None` for frontends, for a financial service of one
        /// member, and for unresponsive nodes.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub struct ProcessStatus {
            /// Its name.
            pub name: String,
            /// Its role.
            pub role: Role,
            /// Its advertised address, [interned](HostPort::intern). Read it with [`Self::host_port`].
            #[serde(with = "agora_net::serde_address")]
            pub address: SocketAddr,
            $($(#[$attribute])+ pub $field: $type,)+
        }

        impl ProcessStatus {
            fn of(status::ProcessStatus { name, role, address, $($field,)+ .. }: status::ProcessStatus) -> Self {
                ProcessStatus { name, role, address: Address::of(&address).0, $($field,)+ }
            }

            fn inside(&self) -> status::ProcessStatus {
                let ProcessStatus { name, role, address, $($field,)+ } = self.clone();
                status::ProcessStatus { $($field,)+ ..status::ProcessStatus::new(&name, role, address.into()) }
            }
        }
    };
}

process_status! {
    /// Its process id, while it has one.
    pid: Option<u32>,
    /// Whether it runs.
    #[serde(rename = "state")]
    condition: Condition,
    /// Whether `condition` is [`Condition::Up`].
    up: bool,
    /// Whether it reports that it can serve.
    ready: bool,
    /// Why it is not ready.
    not_ready_because: Option<String>,
    /// Its exit status, if the exit was unexpected.
    died: Option<String>,
    /// Its Raft group's term, as this node knows it.
    term: Option<u64>,
    /// Its Raft group's leader, as this node knows it.
    leader: Option<String>,
    /// Its Raft role: leader, follower, candidate or learner.
    raft_role: Option<String>,
    /// Its group's voters, as this node knows them.
    voters: Option<Vec<String>>,
    /// The customer group's epoch, as this node knows it.
    epoch: Option<u64>,
    /// The node that started that epoch.
    epoch_coordinator: Option<String>,
    /// Why that epoch started. A restart forgets it.
    epoch_reason: Option<String>,
    /// Why this customer node is not in the roster.
    outside_because: Option<String>,
    /// The epoch's sequencers.
    roster: Option<Vec<String>>,
    /// The sequencer of the next slot.
    next_owner: Option<String>,
    /// This customer node's disk id.
    disk: Option<String>,
    /// The voting disk of each customer node, as this node knows it; empty if there is none.
    seats: Option<Vec<String>>,
    /// The group's learners, as this node knows them.
    learners: Option<Vec<String>>,
    /// The last position (slot or index) applied to the state.
    applied: Option<u64>,
    /// The last position known to be committed.
    committed: Option<u64>,
    /// The last position in the node's log.
    last: Option<u64>,
    /// The first position in the node's log.
    first: Option<u64>,
    /// The disk usage of a database node or of the ledger.
    disk_bytes: Option<u64>,
    /// The fsyncs of a database node or the financial service since it started.
    syncs: Option<u64>,
    /// The checksum of the node's whole state, if it was asked for.
    checksum: Option<String>,
    /// The cluster version in force at this node.
    cluster_version: Option<u32>,
    /// The members that keep it below the newest one that this node implements.
    version_held_by: Option<Vec<String>>,
    /// Space taken by idempotency keys that callers chose.
    dedup_bytes: Option<u64>,
    /// The limit of `dedup_bytes`.
    dedup_budget_bytes: Option<u64>,
    /// Client sessions on record.
    client_sessions: Option<u64>,
    /// The node's wall clock minus that of the machine that asked, less the reply's latency.
    clock_skew_ms: Option<i64>,
}

impl ProcessStatus {
    /// The status of a process that has not been probed.
    pub fn new(name: &str, role: Role, address: SocketAddr) -> Self {
        Self::of(status::ProcessStatus::new(name, role, address.into()))
    }

    /// Its address.
    pub fn host_port(&self) -> HostPort {
        self.address.into()
    }

    /// Sets `condition` and `up`.
    pub fn set_condition(&mut self, condition: Condition) {
        (self.condition, self.up) = (condition, condition == Condition::Up);
    }

    /// Its epoch or term, or 0 if unknown.
    pub fn epoch_or_term(&self) -> u64 {
        self.inside().epoch_or_term()
    }
}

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

#[doc(hidden)]
impl From<status::ClusterStatus> for ClusterStatus {
    fn from(status::ClusterStatus { cluster, data, processes }: status::ClusterStatus) -> Self {
        ClusterStatus { cluster, data, processes: processes.into_iter().map(ProcessStatus::of).collect() }
    }
}

impl ClusterStatus {
    fn inside(&self) -> status::ClusterStatus {
        let processes = self.processes.iter().map(ProcessStatus::inside).collect();
        status::ClusterStatus { cluster: self.cluster.clone(), data: self.data.clone(), processes }
    }

    /// The original of a process that was found in a converted copy.
    fn original(&self, found: &status::ProcessStatus) -> Option<&ProcessStatus> {
        self.processes.iter().rfind(|process| process.inside() == *found)
    }

    /// The original of a process's or a voter's name.
    fn original_name(&self, found: &str) -> Option<&str> {
        let names = self.processes.iter().flat_map(|it| it.voters.iter().flatten().chain([&it.name]));
        names.map(String::as_str).find(|name| *name == found)
    }

    /// The processes with this role.
    pub fn of_role(&self, role: Role) -> impl Iterator<Item = &ProcessStatus> {
        self.processes.iter().filter(move |process| process.role == role)
    }

    /// The responding node of a database with the highest applied position.
    pub fn furthest(&self, role: Role) -> Option<&ProcessStatus> {
        self.original(self.inside().furthest(role)?)
    }

    /// The product node that says it leads the highest term with a leader.
    pub fn acting_leader(&self) -> Option<&ProcessStatus> {
        self.acting_leader_of(Role::Product)
    }

    /// The same for either Raft group.
    pub fn acting_leader_of(&self, role: Role) -> Option<&ProcessStatus> {
        self.original(self.inside().acting_leader_of(role)?)
    }

    /// The number of a group's voters or, if no node reports them, of its nodes in the cluster file.
    pub fn group_size(&self, role: Role) -> usize {
        self.inside().group_size(role)
    }

    /// The names of a database's nodes: those of the cluster file, and its other voters.
    pub fn members(&self, role: Role) -> BTreeSet<&str> {
        self.inside().members(role).into_iter().filter_map(|name| self.original_name(name)).collect()
    }

    /// The product leader according to the live nodes, if it is alive itself.
    pub fn product_leader(&self) -> Option<&str> {
        self.original_name(self.inside().product_leader()?)
    }

    /// The sequencer of the next slot according to the live customer nodes, if it is alive itself.
    pub fn customer_sequencer(&self) -> Option<&str> {
        self.original_name(self.inside().customer_sequencer()?)
    }
}

impl Alias {
    /// The name of the process that holds this role.
    pub fn resolve(self, status: &ClusterStatus) -> Result<String, ClusterError> {
        status.inside().resolve(self)
    }

    /// Whether a vacant role can still be filled: a majority is running, and for a follower at least two nodes.
    pub fn can_be_filled(self, status: &ClusterStatus) -> bool {
        status.inside().can_fill(self)
    }
}

impl Access {
    /// Loads the admin certificate, if TLS is on.
    pub fn of(file: &ClusterFile) -> Result<Self, ClusterFileError> {
        Self::for_cluster(&file.into())
    }
}

impl Endpoints {
    /// Collects them from a cluster file.
    pub fn of(file: &ClusterFile) -> Self {
        Self::for_cluster(&file.into())
    }
}

impl Prober {
    /// A prober with this cluster's admin credentials.
    pub fn of(file: &ClusterFile) -> Result<Self, ClusterFileError> {
        Self::for_cluster(&file.into())
    }

    /// Fills `status` in from a probe. Returns the moved customer nodes that the process knows of.
    pub async fn probe(
        &self,
        status: &mut ProcessStatus,
        checksums: Checksums,
    ) -> Result<Vec<MovedMember>, String> {
        let mut inside = status.inside();
        self.fill(&mut inside, checksums).await.inspect(|_| *status = ProcessStatus::of(inside))
    }

    /// Fills the status of a group's member in, with its checksum at this position.
    pub async fn probe_at(&self, status: &mut ProcessStatus, checksum_at: u64) -> Result<(), String> {
        let mut inside = status.inside();
        self.fill_at(&mut inside, checksum_at).await.map(|()| *status = ProcessStatus::of(inside))
    }

    /// Some completed purchase, if there is one and the customer database answers.
    pub async fn witness(&self, file: &ClusterFile, timeout: Duration) -> Option<String> {
        let customer = self.access.database(&file.into(), Role::Customer);
        let purchase = any_purchase(&customer, Instant::now() + timeout).await.ok()?.ok()??;
        Some(uuid::Uuid::from_bytes(purchase).to_string())
    }
}

impl Checkup {
    /// Also corrects `status`: a process that fails a write or presents an invalid certificate is not ready.
    pub async fn run(file: &ClusterFile, status: &mut ClusterStatus) -> Checkup {
        let mut inside = status.inside();
        let checkup = Self::full(&file.into(), &mut inside).await;
        *status = inside.into();
        checkup
    }

    /// Checks only which processes gave no status because of TLS.
    pub async fn tls_only(file: &ClusterFile, status: &ClusterStatus) -> Checkup {
        Self::of_tls(&file.into(), &status.inside()).await
    }
}

impl Health {
    /// Evaluates a status and its active checks.
    pub fn of(status: &ClusterStatus, checkup: &Checkup) -> Self {
        Self::evaluate(&status.inside(), checkup)
    }
}

/// Probes all processes, including nodes that were moved or added since the file was written.
pub async fn discover(file: ClusterFile, checksums: Checksums) -> Result<ClusterStatus, ClusterFileError> {
    discovery::discover(file.into(), checksums).await.map(Into::into)
}

/// Compares the nodes of one group. The status must have been taken with checksums.
pub fn compare(status: &ClusterStatus, role: Role) -> Verdict {
    verify::compare(&status.inside(), role)
}

/// Why a database can't serve, if too few of its voters answer. A voter that the file does not list counts as up.
pub fn lost_quorum(status: &ClusterStatus, checkup: &Checkup, role: Role) -> Option<String> {
    health::lost_quorum(&status.inside(), checkup, role)
}

/// Whether a frontend runs, and is not ready only because a database is not.
pub fn waits_for_database(status: &ClusterStatus, checkup: &Checkup, process: &ProcessStatus) -> bool {
    health::waits_for_database(&status.inside(), checkup, &process.inside())
}

/// Replaces a cluster file atomically and durably.
pub fn write_file(file: &ClusterFile, path: &Path) -> Result<(), ClusterError> {
    cluster_file::write_file(&file.into(), path)
}

/// Merges into `given` the newer membership changes and moves that its data directory's own file records.
pub fn with_recorded_changes(given: ClusterFile) -> Result<ClusterFile, ClusterError> {
    cluster_file::with_recorded_changes(given.into()).map(Into::into)
}

/// A node that is about to be added.
#[non_exhaustive]
pub struct NewNode {
    /// Its name.
    pub name: String,
    /// Its member id.
    pub member_id: usize,
    /// The cluster file, including the node.
    pub file: ClusterFile,
}

/// Chooses a name and a member id. A member that already has this address is reused.
pub fn new_node(
    file: &ClusterFile,
    role: Role,
    known: &[RaftMember],
    name: Option<String>,
    address: &HostPort,
) -> Result<NewNode, AddressError> {
    address.intern()?;
    let new = cluster_file::new_node(&file.into(), role, known, name, address);
    Ok(NewNode { name: new.name, member_id: new.member_id, file: new.config.into() })
}

/// The file without a removed node, whose member id is not given out next.
pub fn without_node(file: &ClusterFile, role: Role, name: &str, member_id: usize) -> ClusterFile {
    cluster_file::without_node(&file.into(), role, name, member_id).into()
}

/// The cluster file of the standard cluster on this machine. Fails if the base port is too high.
pub fn standard(base: u16, data: PathBuf) -> Result<ClusterFile, ClusterError> {
    ports::standard(base, data).map(Into::into)
}

/// Like [`standard`], on free ports. Also returns their reservation, which has room for a ledger of three.
pub fn standard_on_free_ports(data: PathBuf) -> Result<(ClusterFile, FreePorts), ClusterError> {
    ports::standard_on_free_ports(data).map(|(config, ports)| (config.into(), ports))
}

/// Gives the standard cluster's financial service this many members, on consecutive ports.
pub fn set_ledger_members(file: &mut ClusterFile, count: u16) {
    let mut config = (&*file).into();
    ports::set_ledger_members(&mut config, count);
    file.set_endpoints(Role::Financial, config.financial.members.iter().map(Into::into).collect());
}

/// Whether a process belongs on this machine: by its address, or behind NAT by the one that it binds.
pub fn belongs_here(file: &ClusterFile, name: &str, address: &HostPort) -> bool {
    ports::belongs_here(&file.into(), name, address)
}

/// The wildcard address to bind for a host name.
pub fn wildcard(address: &HostPort) -> Option<SocketAddr> {
    ports::wildcard(address)?.socket_addr()
}

/// Waits for DNS, which may be late at boot. The wait is bounded.
pub async fn wait_for_names(file: &ClusterFile) {
    ports::wait_for_names(&file.into()).await;
}

/// The sockets that a process binds.
pub fn listeners<'a>(
    file: &ClusterFile,
    name: &'a str,
    address: &HostPort,
) -> std::vec::IntoIter<(&'a str, HostPort)> {
    ports::listeners(&file.into(), name, address)
}

/// Issues a cluster's certificates. Existing ones are renewed with their hosts.
pub fn issue_all(file: &ClusterFile, directory: &Path) -> anyhow::Result<Tls> {
    tls::issue_all(&file.into(), directory)
}

/// Makes sure that a new or moved node has a certificate for its address and its previous one, if TLS is on.
pub fn provide(file: &ClusterFile, name: &str, previous: Option<&HostPort>) -> Result<(), ClusterFileError> {
    tls::provide(&file.into(), name, previous)
}

/// Validates the certificate files of a process, or of the admin, as startup would.
pub fn on_disk(file: &ClusterFile, name: &str) -> Vec<Validity> {
    tls::on_disk(&file.into(), name)
}

/// The group and the member id of a node that the file lists or, failing that, that its group knows.
pub async fn find_member(prober: &Prober, file: &ClusterFile, name: &str) -> Option<(Role, usize)> {
    group::find_member(prober, &file.into(), name).await
}

/// The members that any of a group's nodes in the file knows of, with repeats.
pub async fn known_members(prober: &Prober, file: &ClusterFile, role: Role) -> Vec<RaftMember> {
    crate::discovery::known_members(prober, &file.into(), role).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_keeps_its_host_names_and_lends_its_own_processes() {
        let node = |name: &str, applied, role: &str| ProcessStatus {
            condition: Condition::Up,
            applied: Some(applied),
            term: Some(2),
            raft_role: Some(role.into()),
            leader: Some("a".into()),
            voters: Some(["a", "b", "unlisted"].map(Into::into).into()),
            ..ProcessStatus::new(name, Role::Product, Address::new(name, 1).unwrap().0)
        };
        let processes = vec![node("a", 7, "leader"), node("b", 8, "follower")];
        let status = ClusterStatus { cluster: "x".into(), data: "d".into(), processes };
        assert_eq!(status.inside().processes[1].address.to_string(), "b:1");
        assert_eq!(ClusterStatus::from(status.inside()), status);
        assert_eq!(status.acting_leader(), status.processes.first());
        assert_eq!(status.furthest(Role::Product), status.processes.last());
        assert_eq!(status.product_leader(), Some("a"));
        assert_eq!(status.members(Role::Product), ["a", "b", "unlisted"].into());
    }
}
