//! [`ClusterFile`], the released form of the configuration. Each method converts it to a [`ClusterConfig`] and back.
//!
//! Another field would break the programs that build one with a literal. So what it has no field for is kept in keys of
//! `moves` that no process name can equal.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use agora_net::{Address, Credentials, HostPort, PemFiles, TlsError, Usage, serde_address};
use serde::{Deserialize, Serialize};

use crate::config::{
    self, Accounts, Admission, ClusterConfig, ClusterFileError, History, Http, Links, Log, MemberIds, Repair,
    Role, START_ORDER, Shop, Timing, Tls,
};
use crate::server::{Server, bind_server};

/// Followed by `POSITION/NAME/ADDRESS` of each ledger member after the first. `processes` lends the name from the key.
const LEDGER_MEMBER: &str = "/member/";
/// Followed by [`Extras`] as TOML.
const EXTRAS: &str = "/extras/";

/// The settings that a [`ClusterFile`] has no field for.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Extras {
    shop: Shop,
    history: History,
    repair: Repair,
    customer_ids: MemberIds,
    financial_ids: MemberIds,
}

/// The processes of a cluster, their addresses and their settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "ClusterConfig", into = "ClusterConfig")]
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
    pub timing: Timing,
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
    #[serde(default = "config::default_approval_rate")]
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

/// The member ids of the product nodes. `cluster add-node` and `remove-node` write this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Seats {
    /// The number of membership changes, in any group. Between two files, the higher one is newer.
    pub changes: u64,
    /// The next member id to assign. Ids are never reused.
    pub next: usize,
    /// Member ids by node name.
    pub product: BTreeMap<String, usize>,
}

#[doc(hidden)]
impl From<&config::Endpoint> for Endpoint {
    fn from(endpoint: &config::Endpoint) -> Self {
        Endpoint { name: endpoint.name.clone(), address: Address::of(&endpoint.address).0 }
    }
}

impl From<&ClusterFile> for ClusterConfig {
    fn from(file: &ClusterFile) -> Self {
        let extras = file.moves.keys().find_map(|key| toml::from_str(key.strip_prefix(EXTRAS)?).ok());
        let Extras { shop, history, repair, customer_ids, financial_ids } = extras.unwrap_or_default();
        let [listen, metrics, tcp]: [BTreeMap<_, _>; 3] = [&file.listen, &file.metrics, &file.tcp]
            .map(|table| table.iter().map(|(name, at)| (name.clone(), at.host_port())).collect());
        let ClusterFile {
            cluster,
            data,
            financial,
            links,
            admission,
            log,
            timing,
            seats,
            tls,
            http,
            accounts,
            ..
        } = file.clone();
        let Financial { approval_rate, seed, .. } = financial;
        let (financial, moves) =
            (config::Financial { members: Vec::new(), approval_rate, seed }, file.move_counts());
        let mut config = ClusterConfig {
            cluster,
            data,
            financial,
            links,
            admission,
            log,
            timing,
            moves,
            tls,
            http,
            listen,
            metrics,
            accounts,
            shop,
            history,
            repair,
            ..ClusterConfig::default()
        };
        for (role, name, address) in file.host_ports() {
            let tcp = tcp.get(name).cloned();
            config.endpoints_mut(role).push(config::Endpoint { name: name.into(), address, tcp });
        }
        config.membership.changes = seats.changes;
        config.membership[Role::Customer] = customer_ids;
        config.membership[Role::Product] = MemberIds { next: seats.next, by_name: seats.product };
        config.membership[Role::Financial] = financial_ids;
        config
    }
}

impl From<ClusterFile> for ClusterConfig {
    fn from(file: ClusterFile) -> Self {
        ClusterConfig::from(&file)
    }
}

#[doc(hidden)]
impl From<ClusterConfig> for ClusterFile {
    fn from(config: ClusterConfig) -> Self {
        let all = START_ORDER.iter().flat_map(|role| config.endpoints(*role));
        let tcp = all.filter_map(|it| Some((it.name.clone(), it.tcp.clone()?))).collect();
        // Without `..`, so that a new setting does not compile until it survives the round trip.
        let ClusterConfig {
            cluster,
            data,
            customer,
            product,
            buyer,
            seller,
            financial,
            links,
            admission,
            log,
            timing,
            moves,
            membership,
            tls,
            http,
            listen,
            metrics,
            accounts,
            shop,
            history,
            repair,
        } = config;
        let config::Financial { members, approval_rate, seed } = financial;
        let [customer, product, buyer, seller, members] =
            [customer, product, buyer, seller, members].map(|all| all.iter().map(Endpoint::from).collect());
        let [listen, metrics, tcp] = [listen, metrics, tcp]
            .map(|table| table.into_iter().map(|(name, at)| (name, Address::of(&at))).collect());
        let [customer_ids, product_ids, financial_ids] = Role::GROUPS.map(|role| membership[role].clone());
        let seats =
            Seats { changes: membership.changes, next: product_ids.next, product: product_ids.by_name };
        // Quoted, so that it is no private key and validation refuses it.
        let public = |name: String| if is_private(&name) { format!("'{name}'") } else { name };
        let mut moves: BTreeMap<_, _> =
            moves.into_iter().map(|(name, moves)| (public(name), moves)).collect();
        let extras = Extras { shop, history, repair, customer_ids, financial_ids };
        if extras != Extras::default() {
            moves.extend(toml::to_string(&extras).map(|text| (format!("{EXTRAS}{text}"), 1)));
        }
        let financial = Financial { name: String::new(), address: ([0; 4], 0).into(), approval_rate, seed };
        let mut file = ClusterFile {
            cluster,
            data,
            customer,
            product,
            buyer,
            seller,
            financial,
            links,
            admission,
            log,
            timing,
            moves,
            seats,
            tls,
            http,
            listen,
            metrics,
            accounts,
            tcp,
        };
        file.set_endpoints(Role::Financial, members);
        file
    }
}

fn is_private(key: &str) -> bool {
    key.starts_with('/')
}

/// Defines methods that call their namesake of [`ClusterConfig`], and convert its result.
macro_rules! forward {
    ($($(#[$doc:meta])+ fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)+) => {$(
        $(#[$doc])+
        pub fn $name(&self, $($argument: $type),*) -> $result {
            self.config().$name($($argument),*).into()
        }
    )+};
}

impl ClusterFile {
    fn config(&self) -> ClusterConfig {
        self.into()
    }

    fn change(&mut self, change: impl FnOnce(&mut ClusterConfig)) {
        let mut config = self.config();
        change(&mut config);
        *self = config.into();
    }

    forward! {
        /// Checks the constraints that parsing does not, and returns the first violation.
        fn validate() -> Result<(), ClusterFileError>;
        /// The file as TOML. Fails if a path is not Unicode.
        fn to_toml() -> Result<String, ClusterFileError>;
        /// The data directory of a process.
        fn data_of(name: &str) -> PathBuf;
        /// The lowest member id above all that this file has given out in a group.
        fn next_member_id(role: Role) -> usize;
        /// A copy without this member of a group.
        fn without_member(role: Role, name: &str) -> Self;
        /// How often a customer node was moved.
        fn moves_of(name: &str) -> u32;
        /// The credentials of a process, or of [`Tls::ADMIN`], if TLS is on.
        fn credentials(name: &str) -> Result<Option<Credentials>, TlsError>;
        /// With TLS, the certificate of a process or of [`Tls::ADMIN`], followed by a frontend's public one.
        fn certificates(name: &str) -> Vec<(PemFiles, Usage)>;
        /// What the process of this name and address binds.
        fn bind_address(name: &str, address: &HostPort) -> HostPort;
        /// A warning, if traffic leaves loopback without TLS.
        fn plaintext_warning() -> Option<String>;
    }

    /// Reads and validates a cluster file.
    pub fn read(path: &Path) -> Result<Self, ClusterFileError> {
        ClusterConfig::read(path).map(Self::from)
    }

    /// Parses a cluster file, which the caller should then [validate](Self::validate).
    pub fn parse_toml(text: &str) -> Result<Self, toml::de::Error> {
        ClusterConfig::parse_toml(text).map(Self::from)
    }

    /// The role, name and address of every process, in start order.
    pub fn host_ports(&self) -> impl Iterator<Item = (Role, &str, HostPort)> {
        self.processes().map(|(role, name, address)| (role, name, address.into()))
    }

    /// [`ClusterFile::host_ports`] with [interned](HostPort::intern) addresses.
    pub fn processes(&self) -> impl Iterator<Item = (Role, &str, SocketAddr)> {
        fn named(role: Role, all: &[Endpoint]) -> impl Iterator<Item = (Role, &str, SocketAddr)> {
            all.iter().map(move |endpoint| (role, endpoint.name.as_str(), endpoint.address))
        }
        let further = self.moves.keys().filter_map(|key| {
            let (name, address) = key.strip_prefix(LEDGER_MEMBER)?.split_once('/')?.1.rsplit_once('/')?;
            Some((Role::Financial, name, address.parse().ok()?))
        });
        named(Role::Customer, &self.customer)
            .chain(named(Role::Product, &self.product))
            .chain([(Role::Financial, self.financial.name.as_str(), self.financial.address)])
            .chain(further)
            .chain(named(Role::Seller, &self.seller))
            .chain(named(Role::Buyer, &self.buyer))
    }

    /// The processes of a role, in the order of the file.
    pub fn endpoints(&self, role: Role) -> Vec<Endpoint> {
        self.config().endpoints(role).iter().map(Endpoint::from).collect()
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
                self.moves.retain(|key, _| !key.starts_with(LEDGER_MEMBER));
                for (position, Endpoint { name, address }) in endpoints.enumerate() {
                    self.moves.insert(format!("{LEDGER_MEMBER}{position:06}/{name}/{address}"), 1);
                }
            }
        }
    }

    /// The position of a process among those of its role, and its [interned](HostPort::intern) address.
    pub fn find(&self, role: Role, name: &str) -> Result<(usize, SocketAddr), ClusterFileError> {
        self.config().find(role, name).map(|(position, it)| (position, Address::of(&it.address).0))
    }

    /// Keeps only one process of every other role, which leaves the machine's CPU to this role.
    pub fn keep_only(&mut self, role: Role) {
        self.change(|config| config.keep_only(role));
    }

    /// The `[shop]` settings.
    pub fn shop(&self) -> Shop {
        self.config().shop
    }

    /// Replaces the `[shop]` settings.
    pub fn set_shop(&mut self, shop: Shop) {
        self.change(|config| config.shop = shop);
    }

    /// The move counts of the customer nodes that have moved.
    pub fn move_counts(&self) -> BTreeMap<String, u32> {
        self.moves.clone().into_iter().filter(|(key, _)| !is_private(key)).collect()
    }

    /// The members of a group by member id.
    pub fn members(&self, role: Role) -> BTreeMap<usize, Endpoint> {
        self.config().members(role).into_iter().map(|(id, node)| (id, node.into())).collect()
    }

    /// Keeps the member ids below `next` from being given out.
    pub fn skip_member_ids(&mut self, role: Role, next: usize) {
        self.change(|config| config.skip_member_ids(role, next));
    }

    /// A copy with one more member of a group.
    pub fn with_member(&self, role: Role, id: usize, node: Endpoint) -> Self {
        self.config().with_member(role, id, config::Endpoint::new(node.name, node.address.into())).into()
    }

    /// A copy with the members of the groups that have changed in `newer`. A node that both list keeps its address here.
    pub fn with_members_of(&self, newer: &ClusterFile) -> Self {
        self.config().with_members_of(&newer.into()).into()
    }

    /// Whether both files have the same member ids in each group that has changed.
    pub fn has_members_of(&self, other: &ClusterFile) -> bool {
        self.config().has_members_of(&other.into())
    }

    /// The product nodes by member id.
    pub fn product_seats(&self) -> BTreeMap<usize, &Endpoint> {
        let listed = |(id, node): (usize, Endpoint)| Some((id, self.product.iter().find(|it| **it == node)?));
        self.members(Role::Product).into_iter().filter_map(listed).collect()
    }

    /// A copy with one more product node, and that node's new member id.
    pub fn with_product_node(&self, node: Endpoint) -> (Self, usize) {
        let id = self.next_member_id(Role::Product);
        (self.with_member(Role::Product, id, node), id)
    }

    /// A copy without this product node.
    pub fn without_product_node(&self, name: &str) -> Self {
        self.without_member(Role::Product, name)
    }

    /// A copy in which a customer node has this address and move count.
    pub fn with_moved_node(&self, name: &str, address: SocketAddr, moves: u32) -> Self {
        self.config().with_moved_node(name, &address.into(), moves).into()
    }

    /// The base URL of the process at this address.
    pub fn url(&self, address: SocketAddr) -> String {
        self.config().url(&address.into())
    }

    /// [`ClusterFile::bind_address`] with [interned](HostPort::intern) addresses.
    pub fn listen_address(&self, name: &str, address: SocketAddr) -> Address {
        Address::of(&self.bind_address(name, &address.into()))
    }

    /// Where the metrics of the process of this name and address are scraped.
    pub fn metrics_url(&self, name: &str, address: SocketAddr) -> String {
        self.config().metrics_url(name, &address.into())
    }

    /// Drops the `[listen]` and `[metrics]` entries of processes that are gone.
    pub fn prune_listeners(&mut self) {
        self.change(ClusterConfig::prune_listeners);
    }

    /// What the metrics of this process would bind if it ran at `address`, unless its entry fits only its present machine.
    pub fn metrics_if_at(&self, name: &str, address: &HostPort) -> Option<Address> {
        self.config().metrics_if_at(name, address).as_ref().map(Address::of)
    }
}

/// The standard cluster: 5 customer nodes, 5 product nodes, 4 frontends of each kind and the financial
/// service. Calls `address` once per process.
pub fn standard_cluster(data: PathBuf, mut address: impl FnMut() -> SocketAddr) -> ClusterFile {
    ClusterConfig::standard(data, || address().into()).into()
}

/// See [`HostPort::is_dialable`].
pub fn can_be_found_at(address: SocketAddr) -> bool {
    HostPort::from(address).is_dialable()
}

impl Server {
    /// Sets up a process of the file. Waits for as long as its host name does not resolve to this machine.
    pub async fn bind(file: &ClusterFile, role: Role, name: &str) -> anyhow::Result<Server> {
        bind_server(&file.into(), role, name).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::cluster;

    /// It has host names, and every setting that a `ClusterFile` holds in another shape.
    fn elaborate() -> ClusterConfig {
        let at = |text: &str| text.parse::<HostPort>().unwrap();
        let mut config = cluster().with_moved_node("customer-2", &at("moved:1"), 3);
        for (role, name) in
            [(Role::Customer, "c"), (Role::Product, "p"), (Role::Financial, "z"), (Role::Financial, "a")]
        {
            let node = config::Endpoint::new(name, at(&format!("{name}.example:1")));
            config = config.with_member(role, config.next_member_id(role) + 1, node);
        }
        config.buyer[1].tcp = Some(at("front:2"));
        config.listen.insert("z".into(), at("[fe80::1%3]:1"));
        config.metrics.insert("c".into(), at("scraped:3"));
        (config.shop.public_catalog, config.history.cache_mebibytes) = (true, Some(7));
        config.repair.automatic = false;
        config.validate().unwrap();
        config
    }

    #[test]
    fn a_round_trip_loses_nothing() {
        for config in [cluster(), elaborate()] {
            let file = ClusterFile::from(config.clone());
            assert_eq!(ClusterConfig::from(&file), config);
            assert_eq!(toml::to_string(&file), toml::to_string(&config));
            assert_eq!(toml::from_str(&file.to_toml().unwrap()), Ok(file));
        }
        assert!(ClusterFile::from(cluster()).moves.is_empty());
    }

    #[test]
    fn a_caller_that_changes_released_fields_keeps_the_other_settings() {
        let mut file = ClusterFile { data: "elsewhere".into(), ..elaborate().into() };
        file.financial.seed = 9;
        let node = Endpoint { name: "q".into(), address: Address::new("q.example", 1).unwrap().0 };
        let (file, id) = file.without_product_node("p").with_product_node(node.clone());
        assert_eq!((id, file.product_seats()[&7]), (7, &node));
        let ledger: Vec<_> = file
            .members(Role::Financial)
            .into_iter()
            .map(|(id, it)| format!("{id} {}", it.host_port()))
            .collect();
        assert_eq!(ledger, ["0 127.0.0.1:7019", "2 z.example:1", "4 a.example:1"]);
        assert_eq!(file.move_counts(), [("customer-2".into(), 3)].into());
        assert!(file.shop().public_catalog);
        let config = ClusterConfig::from(file);
        assert_eq!((config.financial.seed, config.history.cache_mebibytes), (9, Some(7)));
    }

    #[test]
    fn a_file_cannot_set_private_keys() {
        let text = cluster().to_toml().unwrap() + "[moves]\n'/member/0/x/10.0.0.1:1' = 9";
        let error = ClusterFile::parse_toml(&text).unwrap().validate().unwrap_err().to_string();
        assert!(error.contains("how often a customer node moved"), "{error}");
    }
}
