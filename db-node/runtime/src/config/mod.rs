//! The configuration that all processes of a cluster share, and the cluster file that holds it.

mod frontends;
mod members;
mod network;
mod settings;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use agora_net::HostPort;
use serde::{Deserialize, Serialize};

pub use frontends::{Accounts, Shop};
pub use members::Membership;
pub use network::{Http, Network, Tls};
pub use settings::{Admission, History, Log, LogStore, Repair, Timing};

const FILE_MEBIBYTES: u64 = 1;
/// The launcher's subdirectories of the data directory: for its lock and socket, and for process output.
const RESERVED_NAMES: [&str; 2] = ["run", "logs"];

/// The processes of a cluster, their addresses and their settings.
///
/// Most tables are not written while they have their defaults, so that builds without them can read the file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterConfig {
    /// The cluster's name. A node refuses peers with another one.
    pub cluster: String,
    /// The data directory, relative to the working directory. Each process has a subdirectory of its name.
    pub data: PathBuf,
    /// Without TLS: lets anybody call the stores, and lets them leave loopback.
    #[serde(default, skip_serializing_if = "is_default")]
    pub insecure: bool,
    /// The members of the customer group.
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
    #[serde(default)]
    pub links: agora_net::faults::LinkFaults,
    /// Admission control.
    #[serde(default)]
    pub admission: Admission,
    /// Log retention and storage.
    #[serde(default)]
    pub log: Log,
    /// Overrides of the database nodes' timers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub timing: Timing,
    /// By customer node name: how often its address changed; 0 if absent. Between two files, the higher count
    /// has the newer address. `cluster replace-node --address` writes this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub moves: BTreeMap<String, u32>,
    /// The groups' member ids. [`ClusterConfig::members`] pairs them with the nodes.
    #[serde(default, rename = "seats", skip_serializing_if = "Membership::is_initial")]
    pub membership: Membership,
    /// Turns TLS on for every connection.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tls: Option<Tls>,
    /// Proxies and the access log of the frontends.
    #[serde(default, skip_serializing_if = "is_default")]
    pub http: Http,
    /// By process name: what it binds instead of its address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub listen: BTreeMap<String, HostPort>,
    /// By process name: a separate, plain HTTP address for its metrics and probes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub metrics: BTreeMap<String, HostPort>,
    /// The password policy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub accounts: Accounts,
    /// The shop's currency, and what buyers may do.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shop: Shop,
    /// The database nodes' history store.
    #[serde(default, skip_serializing_if = "is_default")]
    pub history: History,
    /// Whether damaged nodes repair themselves.
    #[serde(default, skip_serializing_if = "is_default")]
    pub repair: Repair,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Maximum nodes in a database group.
pub const DATABASE_NODES_MAX: usize = 9;

/// The name and address of a process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Endpoint {
    /// Unique in the cluster: `customer-1`, `buyer-2`.
    pub name: String,
    /// Where other processes reach it.
    pub address: HostPort,
    /// What its TCP API binds. Only a frontend has one.
    #[serde(skip_serializing_if = "is_default")]
    pub tcp: Option<HostPort>,
}

impl Endpoint {
    /// A process without a TCP API.
    pub fn new(name: impl Into<String>, address: HostPort) -> Self {
        Endpoint { name: name.into(), address, tcp: None }
    }
}

/// The financial service.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(from = "FinancialTable")]
pub struct Financial {
    /// The members of the ledger's group.
    pub members: Vec<Endpoint>,
    /// The share of payments that it approves, 0 to 1.
    pub approval_rate: f64,
    /// Seeds its decisions, together with the transaction id.
    pub seed: u64,
}

impl Default for Financial {
    fn default() -> Self {
        Financial { members: Vec::new(), approval_rate: default_approval_rate(), seed: 0 }
    }
}

/// `[financial]` names the first member itself, so that a service of one needs no list.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct FinancialTable {
    name: String,
    address: HostPort,
    #[serde(default = "default_approval_rate")]
    approval_rate: f64,
    #[serde(default)]
    seed: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    members: Vec<Endpoint>,
}

impl From<FinancialTable> for Financial {
    fn from(FinancialTable { name, address, approval_rate, seed, mut members }: FinancialTable) -> Self {
        members.insert(0, Endpoint::new(name, address));
        Financial { members, approval_rate, seed }
    }
}

impl Serialize for Financial {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Financial { members, approval_rate, seed } = self.clone();
        let mut members = members.into_iter();
        let Endpoint { name, address, .. } =
            members.next().ok_or_else(|| serde::ser::Error::custom("the financial service has no member"))?;
        FinancialTable { name, address, approval_rate, seed, members: members.collect() }
            .serialize(serializer)
    }
}

pub(crate) fn default_approval_rate() -> f64 {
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

/// All roles, in the order in which their processes start.
pub(crate) const START_ORDER: [Role; 5] =
    [Role::Customer, Role::Product, Role::Financial, Role::Seller, Role::Buyer];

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
        error: ParseError,
    },
    /// It parses but fails validation.
    #[error("invalid cluster file: {0}")]
    Invalid(String),
    /// A store would be open to a network.
    #[error(
        "{name} is at {address}, which is not loopback, so the cluster needs TLS: `agora init --host HOST` sets it up \
         for a new cluster. For this one, add a [tls] table, and run `agora cert NAME --role ROLE --host HOST` for each \
         process. On a network that you trust, put \
         `insecure = true` at the top of the cluster file instead"
    )]
    Exposed {
        /// One of its members.
        name: String,
        /// Its address, or what it binds.
        address: HostPort,
    },
    /// The certificate or the secret can't be used.
    #[error("{0}")]
    Proof(String),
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

/// Where and why a cluster file is malformed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ParseError(String);

/// An error quotes the file's line, and perhaps a key or a value of it. Room for the longest list of expected keys.
const ERROR_LINE_CHARS_MAX: usize = 400;

impl ClusterConfig {
    /// The standard cluster: 5 customer nodes, 5 product nodes, 4 frontends of each kind and the financial
    /// service. Calls `address` once per process.
    pub fn standard(data: PathBuf, mut address: impl FnMut() -> HostPort) -> Self {
        let mut config = ClusterConfig { cluster: "agora".into(), data, ..ClusterConfig::default() };
        for (role, count) in [(Role::Customer, 5), (Role::Product, 5), (Role::Buyer, 4), (Role::Seller, 4)] {
            config
                .endpoints_mut(role)
                .extend((1..=count).map(|n| Endpoint::new(format!("{role}-{n}"), address())));
        }
        config.financial.members.push(Endpoint::new("financial", address()));
        config
    }

    /// Reads and validates a cluster file.
    ///
    /// # Errors
    /// It is unreadable, malformed or invalid.
    pub fn read(path: &Path) -> Result<Self, ClusterFileError> {
        let text = crate::read_text_file(path, FILE_MEBIBYTES)
            .map_err(|error| ClusterFileError::Read { path: path.to_owned(), error })?;
        let file = ClusterConfig::parse_toml(&text)
            .map_err(|error| ClusterFileError::Parse { path: path.to_owned(), error })?;
        file.validate()?;
        Ok(file)
    }

    /// Parses a cluster file, which the caller should then [validate](Self::validate).
    ///
    /// # Errors
    /// It is malformed.
    pub fn parse_toml(text: &str) -> Result<Self, ParseError> {
        toml::from_str(text).map_err(|error| {
            let cut = |line: &str| match line.char_indices().nth(ERROR_LINE_CHARS_MAX) {
                Some((end, _)) => format!("{}…", line[..end].trim_end()),
                None => line.to_owned(),
            };
            ParseError(Vec::from_iter(error.to_string().lines().map(cut)).join("\n"))
        })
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
        if !(1..=DATABASE_NODES_MAX).contains(&self.financial.members.len()) {
            return invalid(format!("the financial service has 1 to {DATABASE_NODES_MAX} members"));
        }
        if self.buyer.is_empty() || self.seller.is_empty() {
            return invalid("at least one [[buyer]] and one [[seller]] frontend are needed".into());
        }
        let mut names = BTreeMap::new();
        let mut addresses = BTreeMap::new();
        for (role, name, address) in self.processes() {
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
            if let Some(other) = addresses.insert(address, name) {
                return invalid(format!("\"{other}\" and \"{name}\" have the same address {address}"));
            }
        }
        self.history.validate().map_err(ClusterFileError::Invalid)?;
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
        if self.links.delay_ms_max > agora_net::faults::DELAY_MS_MAX {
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
        for other in START_ORDER.into_iter().filter(|other| *other != role) {
            self.endpoints_mut(other).truncate(1);
        }
        self.prune_members();
    }

    /// The processes of a role, in the order of the file.
    pub fn endpoints(&self, role: Role) -> &[Endpoint] {
        match role {
            Role::Customer => &self.customer,
            Role::Product => &self.product,
            Role::Buyer => &self.buyer,
            Role::Seller => &self.seller,
            Role::Financial => &self.financial.members,
        }
    }

    /// The same, to change them.
    pub fn endpoints_mut(&mut self, role: Role) -> &mut Vec<Endpoint> {
        match role {
            Role::Customer => &mut self.customer,
            Role::Product => &mut self.product,
            Role::Buyer => &mut self.buyer,
            Role::Seller => &mut self.seller,
            Role::Financial => &mut self.financial.members,
        }
    }

    /// The role, name and address of every process, in start order.
    pub fn processes(&self) -> impl Iterator<Item = (Role, &str, &HostPort)> {
        let of_role = |role| self.endpoints(role).iter().map(move |it| (role, it.name.as_str(), &it.address));
        START_ORDER.into_iter().flat_map(of_role)
    }

    /// A process, and its position among those of its role.
    ///
    /// # Errors
    /// No process of that role has the name.
    pub fn find(&self, role: Role, name: &str) -> Result<(usize, &Endpoint), ClusterFileError> {
        let all = self.endpoints(role);
        all.iter().enumerate().find(|(_, it)| it.name == name).ok_or_else(|| {
            ClusterFileError::NoSuchProcess {
                role,
                name: name.to_owned(),
                known: all.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(", "),
            }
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

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn cluster() -> ClusterConfig {
        let mut port = 7000;
        ClusterConfig::standard("data".into(), || {
            port += 1;
            HostPort::from(([127, 0, 0, 1], port))
        })
    }

    #[test]
    fn the_standard_cluster_round_trips() {
        let cluster = cluster();
        cluster.validate().unwrap();
        assert_eq!(cluster.processes().count(), 19);
        let read: ClusterConfig = toml::from_str(&cluster.to_toml().unwrap()).unwrap();
        assert_eq!(read, cluster);
    }

    #[test]
    fn validation_errors_name_the_cause() {
        let refused = |change: fn(&mut ClusterConfig), reason: &str| {
            let mut cluster = cluster();
            change(&mut cluster);
            let error = cluster.validate().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        };
        refused(|c| c.product.clear(), "[[product]] appears 0 times");
        refused(|c| c.financial.members.clear(), "1 to 9 members");
        refused(|c| c.buyer[1].name = "buyer-1".into(), "two processes are called \"buyer-1\"");
        refused(|c| c.seller[0].address = c.buyer[0].address.clone(), "same address");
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

    #[test]
    fn an_error_names_its_place_and_cause_however_long_the_line_is() {
        let long = "é".repeat(1 << 19);
        for (line, cause) in
            [(format!("{long:?} = 1"), "unknown field"), (format!("cluster = \"{long}"), "string")]
        {
            let error = ClusterConfig::parse_toml(&format!("\n{line}")).unwrap_err().to_string();
            assert!(error.contains("line 2") && error.contains(cause) && error.len() < 3_000, "{error}");
        }
        let typo = ClusterConfig::parse_toml("clutser = 1").unwrap_err().to_string();
        assert!(typo.contains("clutser = 1") && !typo.contains('…'), "{typo}");
    }
}
