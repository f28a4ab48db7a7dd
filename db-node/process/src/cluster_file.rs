//! The cluster file: the configuration that all processes of a cluster share.

mod compat;
mod frontends;
mod members;
mod network;
mod raw;
mod settings;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use agora_net::{Address, HostPort, serde_address};
use serde::{Deserialize, Serialize};

pub use frontends::{Accounts, Shop};
pub use members::Seats;
pub use network::{Http, Network, Tls};
use raw::RawClusterFile;
pub use settings::{Admission, Links, Log, LogStore};

const FILE_MEBIBYTES: u64 = 1;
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
    /// The members of the customer group.
    pub customer: Vec<Endpoint>,
    /// The members of the product group.
    pub product: Vec<Endpoint>,
    /// The buyer frontends.
    pub buyer: Vec<Endpoint>,
    /// The seller frontends.
    pub seller: Vec<Endpoint>,
    /// The financial service and its first member. [`ClusterFile::endpoints`] lists all members.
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
    /// has the newer address. `cluster replace-node --address` writes this. Keys with a `/` are private.
    pub moves: BTreeMap<String, u32>,
    /// The product nodes' member ids, once a membership has changed. [`ClusterFile::members`] covers all groups.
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
    /// A member of the financial service.
    Financial,
}

impl Role {
    /// The roles whose processes form a replicated group.
    pub const GROUPS: [Role; 3] = [Role::Customer, Role::Product, Role::Financial];

    /// Whether its processes form a replicated group.
    pub fn is_group(self) -> bool {
        Role::GROUPS.contains(&self)
    }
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
        let text = crate::read_text_file(path, FILE_MEBIBYTES)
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
        if self.further_ledger_members().count() >= DATABASE_NODES_MAX {
            return invalid(format!("the financial service has 1 to {DATABASE_NODES_MAX} members"));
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
        self.validate_members().map_err(ClusterFileError::Invalid)?;
        self.admission.validate().and(self.timing.validate()).map_err(ClusterFileError::Invalid)
    }

    /// Keeps only one process of every other role, which leaves the machine's CPU to this role.
    pub fn keep_only(&mut self, role: Role) {
        for other in
            Role::GROUPS.into_iter().chain([Role::Buyer, Role::Seller]).filter(|other| *other != role)
        {
            self.set_endpoints(other, self.endpoints(other).into_iter().take(1).collect());
        }
        self.prune_members();
    }

    /// The processes of a role, in the order of the file.
    pub fn endpoints(&self, role: Role) -> Vec<Endpoint> {
        let of_role = self.processes().filter(|(other, ..)| *other == role);
        of_role.map(|(_, name, address)| Endpoint { name: name.to_owned(), address }).collect()
    }

    /// Replaces the processes of a role. The financial service keeps its first member if there are none.
    pub fn set_endpoints(&mut self, role: Role, endpoints: Vec<Endpoint>) {
        match role {
            Role::Customer => self.customer = endpoints,
            Role::Product => self.product = endpoints,
            Role::Buyer => self.buyer = endpoints,
            Role::Seller => self.seller = endpoints,
            Role::Financial => {
                let mut endpoints = endpoints.into_iter();
                if let Some(Endpoint { name, address }) = endpoints.next() {
                    (self.financial.name, self.financial.address) = (name, address);
                }
                self.set_further_ledger_members(endpoints);
            }
        }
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
            .chain(self.further_ledger_members().map(|(name, address)| (Role::Financial, name, address)))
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

    pub(super) fn cluster() -> ClusterFile {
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

    #[test]
    fn the_error_for_an_unknown_process_lists_the_known_ones() {
        let error = cluster().find(Role::Buyer, "buyer-9").unwrap_err().to_string();
        assert!(error.contains("buyer-1, buyer-2"), "{error}");
        assert_eq!(cluster().find(Role::Buyer, "buyer-2").unwrap().0, 1);
    }
}
