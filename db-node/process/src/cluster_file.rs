//! The cluster file: the configuration that all processes of a cluster share.

mod frontends;
mod network;
mod raw;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use agora_net::{Address, HostPort, serde_address};
use serde::{Deserialize, Serialize};

pub use frontends::Accounts;
pub use network::{Http, Network, Tls};
use raw::RawClusterFile;

/// The launcher's subdirectories of the data directory: for its lock and socket, and for process output.
const RESERVED_NAMES: [&str; 2] = ["run", "logs"];

/// The processes of a cluster, their addresses and their settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "RawClusterFile", into = "RawClusterFile")]
pub struct ClusterFile {
    /// The cluster's name. A node refuses peers with another one.
    pub cluster: String,
    /// The data directory, relative to the working directory. Each process has a subdirectory of its name.
    pub data: PathBuf,
    /// The members of the customer group, in the order of their indexes.
    pub customer: Vec<Endpoint>,
    /// The members of the product group.
    pub product: Vec<Endpoint>,
    /// The buyer frontends.
    pub buyer: Vec<Endpoint>,
    /// The seller frontends.
    pub seller: Vec<Endpoint>,
    /// The financial service.
    pub financial: Financial,
    /// Fault injection between customer nodes. Off by default.
    pub links: Links,
    /// Admission control.
    pub admission: Admission,
    /// Log retention and storage.
    pub log: Log,
    /// Overrides of the database nodes' timers.
    pub timing: crate::Timing,
    /// By customer node name: how often its address changed; 0 if absent. Between two files, the higher count
    /// has the newer address. `cluster replace-node --address` writes this.
    pub moves: BTreeMap<String, u32>,
    /// The product nodes' member ids, once the membership has changed.
    pub seats: Seats,
    /// Turns TLS on for every connection.
    pub tls: Option<Tls>,
    /// Proxies and the access log of the frontends.
    pub http: Http,
    /// By process name: what it binds instead of its address.
    pub listen: BTreeMap<String, Address>,
    /// By process name: a separate, plain HTTP address for its metrics and probes.
    pub metrics: BTreeMap<String, Address>,
    /// The password policy.
    pub accounts: Accounts,
    /// By frontend name: what its TCP API binds. In the file, `tcp` of that frontend.
    pub tcp: BTreeMap<String, Address>,
}

/// The member ids of the product nodes. Until the first membership change, a node's id is its zero-based
/// position in the file. `cluster add-node` and `remove-node` write this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Seats {
    /// The number of membership changes. Between two files, the higher one is newer.
    pub changes: u64,
    /// The next member id to assign. Ids are never reused.
    pub next: usize,
    /// Member ids by node name.
    pub product: BTreeMap<String, usize>,
}

impl Seats {
    fn are_unchanged(&self) -> bool {
        self.changes == 0
    }
}

/// Maximum nodes in a database group.
pub const DATABASE_NODES_MAX: usize = 9;

/// The name and address of a process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Endpoint {
    /// Unique in the cluster: `customer-1`, `buyer-2`.
    pub name: String,
    /// Its advertised address, [interned](HostPort::intern). Read it with [`Self::host_port`].
    #[serde(with = "serde_address")]
    pub address: SocketAddr,
}

impl Endpoint {
    /// Its address.
    pub fn host_port(&self) -> HostPort {
        self.address.into()
    }
}

/// The financial service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Financial {
    /// Its name.
    pub name: String,
    /// Its advertised address, [interned](HostPort::intern). Read it with [`Self::host_port`].
    #[serde(with = "serde_address")]
    pub address: SocketAddr,
    /// The share of payments that it approves, 0 to 1.
    #[serde(default = "default_approval_rate")]
    pub approval_rate: f64,
    /// Seeds its decisions, together with the transaction id.
    #[serde(default)]
    pub seed: u64,
}

impl Financial {
    /// Its address.
    pub fn host_port(&self) -> HostPort {
        self.address.into()
    }
}

fn default_approval_rate() -> f64 {
    0.9
}

/// Faults that each customer node injects into its messages to peers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Links {
    /// The share of messages that are lost, 0 to 0.9.
    pub loss: f64,
    /// The share of messages that are sent twice, 0 to 1.
    pub duplication: f64,
    /// Maximum random delay of a message, which also reorders messages.
    pub delay_ms_max: u64,
    /// Seeds the faults.
    pub seed: u64,
}

impl Default for Links {
    fn default() -> Self {
        Links { loss: 0.0, duplication: 0.0, delay_ms_max: 0, seed: 1 }
    }
}

/// Upper bound of the in-flight limits.
const COUNT_MAX: usize = 1_000_000;
/// A larger move count is a mistake that would spread to all nodes, and that no later move could supersede.
const MOVES_MAX: u32 = 1_000_000;
/// Admits one call of the maximum size.
const CALL_BYTES_MIN: usize = 64 * 1024;

/// Limits on work in flight. Excess requests are rejected at once, to be retried later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Admission {
    /// Requests in flight at a frontend from one address; all addresses together get a quarter more. Beyond
    /// it: 503. Admitted requests queue in the databases, so this also bounds latency under overload.
    pub frontend_requests: usize,
    /// Rate limit and burst of one client (a session, or an address before login) at a frontend. Beyond it:
    /// 429.
    pub client_requests_per_s: u32,
    /// How long a frontend waits for the databases before it answers 503, or 504 if a write may have been
    /// applied. Should be far above an election and below the clients' timeout. Purchases may take longer.
    pub answer_within_ms: u64,
    /// Commands and queries in flight at a database node. Beyond it: overloaded.
    pub node_calls: usize,
    /// Their total encoded size. Beyond it: overloaded.
    pub node_call_bytes: usize,
    /// Concurrent password hashes in a frontend.
    pub password_hashes: usize,
    /// Space of each database for idempotency keys that callers chose. The median of its nodes' values counts.
    /// From cluster version 6 they are on disk, and the default value leaves the limit to the free space.
    #[serde(skip_serializing_if = "is_default_dedup_budget")]
    pub dedup_mebibytes: u32,
}

/// The default is not written, so that builds without the setting can read the file.
fn is_default_dedup_budget(mebibytes: &u32) -> bool {
    *mebibytes == Admission::default().dedup_mebibytes
}

impl Default for Admission {
    fn default() -> Self {
        Admission {
            frontend_requests: 128,
            client_requests_per_s: 2_000,
            answer_within_ms: 3_000,
            node_calls: 20_000,
            node_call_bytes: 64 << 20,
            password_hashes: 2,
            dedup_mebibytes: 2560,
        }
    }
}

impl Admission {
    fn validate(&self) -> Result<(), String> {
        let bounds = [self.frontend_requests, self.node_calls, self.password_hashes];
        if bounds.contains(&0) || self.client_requests_per_s == 0 || self.dedup_mebibytes == 0 {
            return Err("each limit under [admission] must be at least 1".into());
        }
        if bounds.iter().any(|bound| *bound > COUNT_MAX) {
            return Err(format!(
                "`frontend_requests`, `node_calls` and `password_hashes` under [admission] may be {COUNT_MAX} at most"
            ));
        }
        // The upper bound is the frontends' request timeout.
        if !(100..=10_000).contains(&self.answer_within_ms) {
            return Err("`admission.answer_within_ms` must be 100 to 10000".into());
        }
        if self.node_call_bytes < CALL_BYTES_MIN {
            return Err(format!("`admission.node_call_bytes` must be at least {CALL_BYTES_MIN}"));
        }
        Ok(())
    }
}

/// The customer nodes' log retention and the product nodes' log store. A node that lags beyond the retained
/// log gets a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// Maximum slots retained.
    pub keep_slots: u64,
    /// Maximum mebibytes retained.
    pub keep_mebibytes: usize,
    /// The product nodes' log store. It may differ between nodes and change at a restart.
    #[serde(skip_serializing_if = "LogStore::is_default")]
    pub product: LogStore,
    /// Keeps the cluster version from rising above this, so that an upgrade can still be rolled back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_cluster_version: Option<u32>,
}

/// The storage engine of a product node's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum LogStore {
    /// Plain files, which are faster.
    Files,
    /// sled, like the state.
    #[default]
    Sled,
}

impl LogStore {
    /// The default is not written, so that builds without the setting can read the file.
    fn is_default(&self) -> bool {
        *self == LogStore::default()
    }
}

impl Default for Log {
    fn default() -> Self {
        Log {
            keep_slots: 100_000,
            keep_mebibytes: 64,
            product: LogStore::default(),
            max_cluster_version: None,
        }
    }
}

/// The role of a process in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// A member of the customer group.
    Customer,
    /// A member of the product group.
    Product,
    /// A buyer frontend.
    Buyer,
    /// A seller frontend.
    Seller,
    /// The financial service.
    Financial,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Customer => "customer",
            Role::Product => "product",
            Role::Buyer => "buyer",
            Role::Seller => "seller",
            Role::Financial => "financial",
        })
    }
}

/// Why a cluster file is unusable.
#[derive(Debug, thiserror::Error)]
pub enum ClusterFileError {
    /// It can't be read.
    #[error("can't read the cluster file {path}: {error}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: std::io::Error,
    },
    /// It is not valid TOML, or does not match the schema.
    #[error("can't parse the cluster file {path}: {error}")]
    Parse {
        /// The file.
        path: PathBuf,
        /// The position and the cause.
        error: Box<toml::de::Error>,
    },
    /// It parses but fails validation.
    #[error("invalid cluster file: {0}")]
    Invalid(String),
    /// No process has that name.
    #[error("the cluster file names no {role} \"{name}\"; it has: {known}")]
    NoSuchProcess {
        /// The requested role.
        role: Role,
        /// The requested name.
        name: String,
        /// The names of the processes with that role.
        known: String,
    },
}

/// See [`HostPort::is_dialable`].
pub fn can_be_found_at(address: SocketAddr) -> bool {
    HostPort::from(address).is_dialable()
}

impl ClusterFile {
    /// Reads and validates a cluster file.
    ///
    /// # Errors
    /// It is unreadable, malformed or invalid.
    pub fn read(path: &Path) -> Result<Self, ClusterFileError> {
        let text = std::fs::read_to_string(path)
            .map_err(|error| ClusterFileError::Read { path: path.to_owned(), error })?;
        let file = ClusterFile::parse_toml(&text)
            .map_err(|error| ClusterFileError::Parse { path: path.to_owned(), error: Box::new(error) })?;
        file.validate()?;
        Ok(file)
    }

    /// Parses a cluster file, which the caller should then [validate](Self::validate).
    ///
    /// # Errors
    /// It is malformed.
    pub fn parse_toml(text: &str) -> Result<Self, toml::de::Error> {
        toml::from_str(text)
    }

    /// Checks the constraints that parsing does not.
    ///
    /// # Errors
    /// The first violation.
    pub fn validate(&self) -> Result<(), ClusterFileError> {
        let invalid = |why: String| Err(ClusterFileError::Invalid(why));
        if self.cluster.is_empty() || self.cluster.len() > 64 {
            return invalid("`cluster`, its name, must have 1 to 64 characters".into());
        }
        for (role, members) in [(Role::Customer, &self.customer), (Role::Product, &self.product)] {
            if members.is_empty() || members.len() > DATABASE_NODES_MAX {
                return invalid(format!(
                    "a database has 1 to {DATABASE_NODES_MAX} nodes, but [[{role}]] appears {} times",
                    members.len()
                ));
            }
        }
        if self.buyer.is_empty() || self.seller.is_empty() {
            return invalid("at least one [[buyer]] and one [[seller]] frontend are needed".into());
        }
        let mut names = BTreeMap::new();
        let mut addresses = BTreeMap::new();
        for (role, name, address) in self.host_ports() {
            let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
            if name.is_empty() || name.len() > 64 || !name.chars().all(plain) {
                return invalid(format!("{role} \"{name}\": a name is 1 to 64 letters, digits, - or _"));
            }
            if RESERVED_NAMES.contains(&name) {
                return invalid(format!("{role} \"{name}\": the name is reserved for a launcher directory"));
            }
            if names.insert(name, role).is_some() {
                return invalid(format!("two processes are called \"{name}\""));
            }
            if !address.is_dialable() {
                return invalid(format!(
                    "\"{name}\" has the address {address}, which peers can't connect to: give the name or IP address of one machine and a port"
                ));
            }
            if let Some(other) = addresses.insert(address.clone(), name) {
                return invalid(format!("\"{other}\" and \"{name}\" have the same address {address}"));
            }
        }
        let share = |name: &str, value: f64, max: f64| {
            if (0.0..=max).contains(&value) {
                Ok(())
            } else {
                invalid(format!("`{name}` must be 0 to {max}, not {value}"))
            }
        };
        share("financial.approval_rate", self.financial.approval_rate, 1.0)?;
        share("links.loss", self.links.loss, 0.9)?;
        share("links.duplication", self.links.duplication, 1.0)?;
        if self.links.delay_ms_max > 60_000 {
            return invalid("`links.delay_ms_max` must be at most 60000".into());
        }
        if self.log.keep_slots == 0 || !(1..=4096).contains(&self.log.keep_mebibytes) {
            return invalid("`log.keep_slots` must be at least 1, and `log.keep_mebibytes` 1 to 4096".into());
        }
        self.validate_network().map_err(ClusterFileError::Invalid)?;
        self.validate_frontends().map_err(ClusterFileError::Invalid)?;
        self.validate_member_ids().map_err(ClusterFileError::Invalid)?;
        let is_customer = |name: &String| self.customer.iter().any(|node| node.name == *name);
        if let Some((name, moves)) =
            self.moves.iter().find(|(name, moves)| !is_customer(name) || !(1..=MOVES_MAX).contains(*moves))
        {
            return invalid(format!(
                "[moves] has {moves} for \"{name}\"; it counts how often a customer node moved, from 1 to {MOVES_MAX}"
            ));
        }
        self.admission.validate().and(self.timing.validate()).map_err(ClusterFileError::Invalid)
    }

    fn validate_member_ids(&self) -> Result<(), String> {
        let Seats { changes: 1.., next, product } = &self.seats else { return Ok(()) };
        let named: BTreeSet<&str> = self.product.iter().map(|node| node.name.as_str()).collect();
        if product.len() != named.len() || !product.keys().all(|name| named.contains(name.as_str())) {
            return Err(
                "[seats.product] must give a member id to each product node, and to no other name".into()
            );
        }
        if product.values().collect::<BTreeSet<_>>().len() != product.len() {
            return Err("[seats.product] gives two nodes the same member id".into());
        }
        if product.values().any(|id| id >= next) || *next > usize::from(u16::MAX) {
            return Err(format!("`seats.next` must be above all member ids, and at most {}", u16::MAX));
        }
        Ok(())
    }

    /// The product nodes by member id.
    pub fn product_seats(&self) -> BTreeMap<usize, &Endpoint> {
        let id = |(index, node): (usize, &Endpoint)| match self.seats.changes {
            0 => index,
            _ => self.seats.product.get(&node.name).copied().unwrap_or(index),
        };
        self.product.iter().enumerate().map(|(index, node)| (id((index, node)), node)).collect()
    }

    /// A copy with one more product node, and that node's new member id.
    pub fn with_product_node(&self, node: Endpoint) -> (Self, usize) {
        let mut file = self.next_membership();
        let id = file.seats.next;
        file.seats.next += 1;
        file.seats.product.insert(node.name.clone(), id);
        file.product.push(node);
        (file, id)
    }

    /// A copy without this product node.
    pub fn without_product_node(&self, name: &str) -> Self {
        let mut file = self.next_membership();
        file.seats.product.remove(name);
        file.product.retain(|node| node.name != name);
        file.prune_listeners();
        file
    }

    /// A copy in which a customer node has this address and move count.
    pub fn with_moved_node(&self, name: &str, address: SocketAddr, moves: u32) -> Self {
        let mut file = self.clone();
        file.move_listeners(name, &address.into());
        file.customer.iter_mut().filter(|node| node.name == name).for_each(|node| node.address = address);
        file.moves.insert(name.to_owned(), moves);
        file
    }

    /// How often a customer node was moved.
    pub fn moves_of(&self, name: &str) -> u32 {
        self.moves.get(name).copied().unwrap_or_default()
    }

    /// A copy with explicit member ids and one more membership change.
    fn next_membership(&self) -> Self {
        let seats = self.product_seats();
        let next = seats.keys().next_back().map_or(0, |last| last + 1).max(self.seats.next);
        let product = seats.into_iter().map(|(id, node)| (node.name.clone(), id)).collect();
        let seats = Seats { changes: self.seats.changes + 1, next, product };
        ClusterFile { seats, ..self.clone() }
    }

    /// Keeps only one process of every other role, which leaves the machine's CPU to this role.
    pub fn keep_only(&mut self, role: Role) {
        let others = [
            (Role::Customer, &mut self.customer),
            (Role::Product, &mut self.product),
            (Role::Buyer, &mut self.buyer),
            (Role::Seller, &mut self.seller),
        ];
        others
            .into_iter()
            .filter(|(other, _)| *other != role)
            .for_each(|(_, endpoints)| endpoints.truncate(1));
        let left: BTreeSet<&str> = self.product.iter().map(|node| node.name.as_str()).collect();
        self.seats.product.retain(|name, _| left.contains(name.as_str()));
        let left: BTreeSet<&str> = self.customer.iter().map(|node| node.name.as_str()).collect();
        self.moves.retain(|name, _| left.contains(name.as_str()));
        self.prune_listeners();
    }

    /// The role, name and address of every process, in start order.
    pub fn host_ports(&self) -> impl Iterator<Item = (Role, &str, HostPort)> {
        self.processes().map(|(role, name, address)| (role, name, address.into()))
    }

    /// [`ClusterFile::host_ports`] with [interned](HostPort::intern) addresses.
    pub fn processes(&self) -> impl Iterator<Item = (Role, &str, SocketAddr)> {
        let financial = (Role::Financial, self.financial.name.as_str(), self.financial.address);
        named(Role::Customer, &self.customer)
            .chain(named(Role::Product, &self.product))
            .chain([financial])
            .chain(named(Role::Seller, &self.seller))
            .chain(named(Role::Buyer, &self.buyer))
    }

    /// The position of a process among those of its role, and its [interned](HostPort::intern) address.
    ///
    /// # Errors
    /// No process of that role has the name.
    pub fn find(&self, role: Role, name: &str) -> Result<(usize, SocketAddr), ClusterFileError> {
        let of_role = || self.processes().filter(|(r, _, _)| *r == role);
        let found = of_role()
            .enumerate()
            .find(|(_, (_, n, _))| *n == name)
            .map(|(index, (_, _, address))| (index, address));
        found.ok_or_else(|| ClusterFileError::NoSuchProcess {
            role,
            name: name.to_owned(),
            known: of_role().map(|(_, n, _)| n).collect::<Vec<_>>().join(", "),
        })
    }

    /// The data directory of a process.
    pub fn data_of(&self, name: &str) -> PathBuf {
        self.data.join(name)
    }

    /// The file as TOML.
    ///
    /// # Errors
    /// A path is not Unicode.
    pub fn to_toml(&self) -> Result<String, ClusterFileError> {
        toml::to_string_pretty(self).map_err(|error| ClusterFileError::Invalid(error.to_string()))
    }
}

fn named(role: Role, endpoints: &[Endpoint]) -> impl Iterator<Item = (Role, &str, SocketAddr)> {
    endpoints.iter().map(move |endpoint| (role, endpoint.name.as_str(), endpoint.address))
}

/// The standard cluster: 5 customer nodes, 5 product nodes, 4 frontends of each kind and the financial
/// service. Calls `address` once per process.
pub fn standard_cluster(data: PathBuf, mut address: impl FnMut() -> SocketAddr) -> ClusterFile {
    let mut endpoints = |role: Role, count: usize| -> Vec<Endpoint> {
        (1..=count).map(|n| Endpoint { name: format!("{role}-{n}"), address: address() }).collect()
    };
    ClusterFile {
        cluster: "agora".into(),
        data,
        customer: endpoints(Role::Customer, 5),
        product: endpoints(Role::Product, 5),
        buyer: endpoints(Role::Buyer, 4),
        seller: endpoints(Role::Seller, 4),
        financial: Financial {
            name: "financial".into(),
            address: address(),
            approval_rate: default_approval_rate(),
            seed: 0,
        },
        links: Links::default(),
        timing: Default::default(),
        admission: Admission::default(),
        log: Log::default(),
        moves: BTreeMap::new(),
        seats: Seats::default(),
        tls: None,
        http: Http::default(),
        listen: BTreeMap::new(),
        metrics: BTreeMap::new(),
        accounts: Accounts::default(),
        tcp: BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> ClusterFile {
        let mut port = 7000;
        standard_cluster("data".into(), || {
            port += 1;
            SocketAddr::from(([127, 0, 0, 1], port))
        })
    }

    #[test]
    fn the_standard_cluster_round_trips() {
        let cluster = cluster();
        cluster.validate().unwrap();
        assert_eq!(cluster.processes().count(), 19);
        let read: ClusterFile = toml::from_str(&cluster.to_toml().unwrap()).unwrap();
        assert_eq!(read, cluster);
    }

    #[test]
    fn validation_errors_name_the_cause() {
        let refused = |change: fn(&mut ClusterFile), reason: &str| {
            let mut cluster = cluster();
            change(&mut cluster);
            let error = cluster.validate().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        };
        refused(|c| c.product.clear(), "[[product]] appears 0 times");
        refused(|c| c.buyer[1].name = "buyer-1".into(), "two processes are called \"buyer-1\"");
        refused(|c| c.seller[0].address = c.buyer[0].address, "same address");
        refused(|c| c.seller[0].name = "../etc".into(), "a name is");
        refused(|c| c.product[0].name = "run".into(), "reserved for a launcher directory");
        refused(|c| c.links.loss = f64::NAN, "links.loss");
        refused(|c| c.log.keep_slots = 0, "log.keep_slots");
        refused(|c| c.financial.approval_rate = 1.5, "approval_rate");
        refused(|c| c.admission.client_requests_per_s = 0, "at least 1");
        refused(|c| c.admission.answer_within_ms = 1, "answer_within_ms");
        refused(|c| c.admission.node_call_bytes = 1_000, "node_call_bytes");
    }

    fn member_ids(cluster: &ClusterFile) -> Vec<(usize, &str)> {
        cluster.product_seats().into_iter().map(|(id, node)| (id, node.name.as_str())).collect()
    }

    #[test]
    fn member_ids_are_stable_and_never_reused() {
        let cluster = cluster();
        assert_eq!(member_ids(&cluster)[4], (4, "product-5"));
        assert!(!cluster.to_toml().unwrap().contains("[seats"));
        let node = |port| Endpoint { name: "product-6".into(), address: ([127, 0, 0, 1], port).into() };
        let (added, id) = cluster.with_product_node(node(9_000));
        assert_eq!(id, 5);
        let removed = added.without_product_node("product-6").without_product_node("product-2");
        let (again, id) = removed.with_product_node(node(9_001));
        assert_eq!((id, again.seats.changes), (6, 4));
        again.validate().unwrap();
        let read: ClusterFile = toml::from_str(&again.to_toml().unwrap()).unwrap();
        assert_eq!(read, again);
        let expected =
            [(0, "product-1"), (2, "product-3"), (3, "product-4"), (4, "product-5"), (6, "product-6")];
        assert_eq!(member_ids(&read), expected);
    }

    #[test]
    fn inconsistent_member_ids_are_refused() {
        let (good, _) = cluster().with_product_node(Endpoint {
            name: "product-6".into(),
            address: ([127, 0, 0, 1], 9_000).into(),
        });
        let refused = |change: fn(&mut Seats), reason: &str| {
            let mut cluster = good.clone();
            change(&mut cluster.seats);
            let error = cluster.validate().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        };
        refused(
            |seats| seats.product.retain(|name, _| name != "product-1"),
            "must give a member id to each product node",
        );
        refused(|seats| seats.product.extend([("product-1".to_owned(), 1)]), "the same member id");
        refused(|seats| seats.next = 5, "above all member ids");
    }

    #[test]
    fn moves_round_trip_and_are_validated() {
        let at = SocketAddr::from(([10, 0, 0, 9], 7_102));
        let moved = cluster().with_moved_node("customer-2", at, 1);
        moved.validate().unwrap();
        assert!(!cluster().to_toml().unwrap().contains("moves"));
        let read: ClusterFile = toml::from_str(&moved.to_toml().unwrap()).unwrap();
        assert_eq!(read, moved);
        assert_eq!((read.customer[1].address, read.moves_of("customer-2")), (at, 1));
        assert_eq!(read.moves_of("customer-1"), 0);
        let refused = |name: &str, moves| {
            let mut cluster = cluster();
            cluster.moves.insert(name.into(), moves);
            cluster.validate().unwrap_err().to_string()
        };
        assert!(refused("customer-9", 1).contains("[moves] has 1 for \"customer-9\""));
        assert!(refused("product-1", 1).contains("how often a customer node moved"));
        assert!(refused("customer-1", 0).contains("from 1"));
        let taken = cluster().with_moved_node("customer-2", cluster().seller[0].address, 1);
        assert!(taken.validate().unwrap_err().to_string().contains("have the same address"));
    }

    #[test]
    fn the_error_for_an_unknown_process_lists_the_known_ones() {
        let error = cluster().find(Role::Buyer, "buyer-9").unwrap_err().to_string();
        assert!(error.contains("buyer-1, buyer-2"), "{error}");
        assert_eq!(cluster().find(Role::Buyer, "buyer-2").unwrap().0, 1);
    }
}
