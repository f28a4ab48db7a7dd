//! The cluster file's `[tls]`, `[http]`, `[listen]` and `[metrics]`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use agora_net::{CertRole, Credentials, Dialer, HostPort, PemFiles, Proof, Secret, Usage};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{ClusterConfig, ClusterFileError, Role};

const PROXIES_MAX: usize = 256;

/// PEM files, relative to the working directory. `{name}` stands for the process's name, or `admin`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// The CAs that sign the cluster's certificates.
    pub ca: PathBuf,
    /// The process's certificate chain.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// A second certificate of the frontends, for their public name.
    pub public_cert: Option<PathBuf>,
    /// Its private key.
    pub public_key: Option<PathBuf>,
}

impl Tls {
    /// The name under which operator commands find their certificate.
    pub const ADMIN: &str = "admin";

    /// The layout that `agora init --tls` writes.
    pub fn in_directory(directory: &Path) -> Self {
        let [ca, cert, key] = ["ca.pem", "{name}.pem", "{name}.key"].map(|file| directory.join(file));
        Tls { ca, cert, key, public_cert: None, public_key: None }
    }

    /// The files of one process.
    pub fn files(&self, name: &str) -> PemFiles {
        self.expand(name, &self.cert, &self.key)
    }

    fn public_files(&self, name: &str) -> Option<PemFiles> {
        Some(self.expand(name, self.public_cert.as_ref()?, self.public_key.as_ref()?))
    }

    fn expand(&self, name: &str, cert: &Path, key: &Path) -> PemFiles {
        let expand = |path: &Path| path.to_string_lossy().replace("{name}", name).into();
        PemFiles { ca: expand(&self.ca), cert: expand(cert), key: expand(key) }
    }

    /// Makes the paths independent of the working directory.
    ///
    /// # Errors
    /// A path is empty, or there is no working directory.
    pub fn make_absolute(&mut self) -> std::io::Result<()> {
        let required = [&mut self.ca, &mut self.cert, &mut self.key].into_iter();
        for path in required.chain(&mut self.public_cert).chain(&mut self.public_key) {
            *path = std::path::absolute(&path)?;
        }
        Ok(())
    }
}

/// Settings of the frontends' HTTP servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Http {
    /// Proxies whose `X-Forwarded-For` header is trusted.
    pub trusted_proxies: Vec<Network>,
    /// Whether each request is logged.
    pub access_log: bool,
    /// The origins whose web pages may call the API, or `*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cors_origins: Vec<String>,
}

/// An IP address or a CIDR range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network(IpNet);

impl Network {
    /// Whether the address is in it.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let parsed = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        parsed.map(Network).map_err(|_| format!("{text:?} is not an IP address or a range like 10.0.0.0/8"))
    }
}

impl From<Network> for String {
    fn from(network: Network) -> String {
        network.0.to_string()
    }
}

impl From<Role> for CertRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Customer => CertRole::Customer,
            Role::Product => CertRole::Product,
            Role::Buyer | Role::Seller => CertRole::Frontend,
            Role::Financial => CertRole::Financial,
        }
    }
}

impl ClusterConfig {
    /// The proof of a process, or of [`Tls::ADMIN`]. A secret may not exist yet.
    ///
    /// # Errors
    /// Its files can't be used, or a store [is exposed](Self::refuse_exposure).
    pub fn proof(&self, name: &str) -> Result<Proof, ClusterFileError> {
        self.refuse_exposure()?;
        let proof = match self.certificates(name).into_iter().next() {
            Some((files, usage)) => {
                Credentials::load_for(files, usage).map(Proof::Certificate).map_err(|it| it.to_string())
            }
            None if self.insecure => Ok(Proof::None),
            None => Secret::open(&self.data).map(Proof::Secret).map_err(|it| it.to_string()),
        };
        proof.map_err(ClusterFileError::Proof)
    }

    /// An operator's dialer for the servers of this role.
    ///
    /// # Errors
    /// Those of [`Self::proof`].
    pub fn dialer(&self, server: Role) -> Result<Dialer, ClusterFileError> {
        Ok(Dialer::new(&self.proof(Tls::ADMIN)?, server.into()))
    }

    /// Whether callers prove by the secret that they belong to the cluster.
    pub fn has_secret(&self) -> bool {
        self.tls.is_none() && !self.insecure
    }

    /// The secret travels in the clear, so it must stay on one machine. This is no part of [`Self::validate`], since a
    /// backup or a data directory may hold such a file.
    ///
    /// # Errors
    /// A store would be open to a network.
    pub fn refuse_exposure(&self) -> Result<(), ClusterFileError> {
        let stores = self.processes().filter(|(role, ..)| role.is_group() && self.has_secret());
        let mut addresses =
            stores.flat_map(|(_, name, at)| [(name, at.clone()), (name, self.bind_address(name, at))]);
        match addresses.find(|(_, address)| !address.is_loopback()) {
            Some((name, address)) => Err(ClusterFileError::Exposed { name: name.to_owned(), address }),
            None => Ok(()),
        }
    }

    /// The certificates that a process or [`Tls::ADMIN`] uses: none without TLS, or else its own, followed by a
    /// frontend's public one.
    pub fn certificates(&self, name: &str) -> Vec<(PemFiles, Usage)> {
        let Some(tls) = &self.tls else { return Vec::new() };
        let Some((role, _, address)) = self.processes().find(|(_, other, _)| *other == name) else {
            return vec![(tls.files(name), Usage::Client)];
        };
        let is_lone_ledger = role == Role::Financial && self.financial.members.len() == 1;
        let usage = if is_lone_ledger { Usage::Server } else { Usage::Process };
        let own = (tls.files(name), usage(role.into(), address.clone()));
        let public = tls.public_files(name).filter(|_| matches!(role, Role::Buyer | Role::Seller));
        std::iter::once(own).chain(public.map(|files| (files, Usage::Public))).collect()
    }

    /// The base URL of the process at this address.
    pub fn url(&self, address: &HostPort) -> String {
        format!("{}://{address}", if self.tls.is_some() { "https" } else { "http" })
    }

    /// What the process of this name and address binds.
    pub fn bind_address(&self, name: &str, address: &HostPort) -> HostPort {
        self.listen.get(name).unwrap_or(address).clone()
    }

    /// Where the metrics of the process of this name and address are scraped.
    pub fn metrics_url(&self, name: &str, address: &HostPort) -> String {
        match self.metrics.get(name) {
            None => format!("{}/metrics", self.url(address)),
            Some(any) if any.is_unspecified() => {
                format!("http://{}/metrics", address.with_port(any.port()))
            }
            Some(metrics) => format!("http://{metrics}/metrics"),
        }
    }

    /// A warning, if the stores are open or the users' traffic leaves loopback without TLS.
    pub fn plaintext_warning(&self) -> Option<String> {
        if self.tls.is_none() && self.insecure {
            let why = "the cluster file says `insecure = true`: anyone who can reach a store can read and change its data";
            return Some(why.into());
        }
        let frontends = self.buyer.iter().chain(&self.seller).filter(|_| self.tls.is_none());
        let mut bound = frontends
            .flat_map(|it| it.tcp.clone().into_iter().chain([self.bind_address(&it.name, &it.address)]));
        let exposed = bound.find(|address| !address.is_loopback())?;
        Some(format!("a frontend takes passwords and cards at {exposed} without TLS: see `agora init --tls`"))
    }

    /// Drops the `[listen]` and `[metrics]` entries of processes that are gone.
    pub(crate) fn prune_listeners(&mut self) {
        let names: BTreeSet<String> = self.processes().map(|(_, name, _)| name.to_owned()).collect();
        self.listen.retain(|name, _| names.contains(name));
        self.metrics.retain(|name, _| names.contains(name));
    }

    /// What the metrics of this process would bind if it ran at `address`. `None` if it has no entry, or one that
    /// fits only its present machine.
    pub fn metrics_if_at(&self, name: &str, address: &HostPort) -> Option<HostPort> {
        let bound = self.metrics.get(name)?;
        if bound.is_unspecified() || bound.is_loopback() {
            return Some(bound.clone());
        }
        let is_own_host = self.processes().any(|(_, other, at)| other == name && at.host() == bound.host());
        let moved = Some(address.with_port(bound.port())).filter(|moved| moved.socket_addr().is_some());
        is_own_host.then(|| moved.unwrap_or(([0; 4], bound.port()).into()))
    }

    /// For a node that is about to move, keeps only the entries that are valid on its new machine.
    pub(super) fn move_listeners(&mut self, name: &str, to: &HostPort) {
        self.listen.retain(|other, at| other != name || at.is_unspecified());
        self.listen.entry(name.to_owned()).and_modify(|at| *at = at.with_port(to.port()));
        match self.metrics_if_at(name, to) {
            Some(metrics) => self.metrics.insert(name.to_owned(), metrics),
            None => self.metrics.remove(name),
        };
    }

    pub(super) fn validate_network(&self) -> Result<(), String> {
        let is_process = |name: &str| self.processes().any(|(_, known, _)| known == name);
        for (table, entries) in [("listen", &self.listen), ("metrics", &self.metrics)] {
            for (name, address) in entries {
                if !is_process(name) {
                    return Err(format!("[{table}] names \"{name}\", which is not a process"));
                }
                if address.port() == 0 {
                    return Err(format!("`{table}.{name}` needs a port other than 0"));
                }
            }
        }
        if self.http.trusted_proxies.len() > PROXIES_MAX {
            return Err(format!("`http.trusted_proxies` may have {PROXIES_MAX} entries at most"));
        }
        match &self.tls {
            Some(tls) if tls.public_cert.is_some() != tls.public_key.is_some() => {
                Err("`tls.public_cert` and `tls.public_key` must be given together".into())
            }
            Some(_) if is_process(Tls::ADMIN) => {
                Err("with TLS, the name \"admin\" is reserved for operators".into())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(more: &str) -> Result<ClusterConfig, String> {
        let mut ports = 1..;
        let file = ClusterConfig::standard("d".into(), || {
            HostPort::new("localhost", ports.next().unwrap()).unwrap()
        });
        let file: ClusterConfig =
            toml::from_str(&(file.to_toml().unwrap() + more)).map_err(|e| e.to_string())?;
        file.validate().map(|()| file).map_err(|error| error.to_string())
    }

    #[test]
    fn only_plaintext_beyond_loopback_is_warned_of() {
        assert_eq!(parse("").unwrap().plaintext_warning(), None);
        let mut file = parse("[listen]\nbuyer-1 = '0.0.0.0:80'").unwrap();
        assert!(file.plaintext_warning().unwrap().contains("0.0.0.0:80"));
        file.tls = Some(Tls::in_directory(Path::new("tls")));
        assert_eq!(file.plaintext_warning(), None);
    }

    #[test]
    fn a_store_leaves_loopback_only_with_tls_or_on_request() {
        parse("[listen]\nbuyer-1 = '0.0.0.0:80'").unwrap().refuse_exposure().unwrap();
        let mut moved = parse("").unwrap();
        moved.financial.members[0].address = "bank:1".parse().unwrap();
        for mut file in [moved, parse("[listen]\nproduct-2 = '0.0.0.0:80'").unwrap()] {
            assert!(matches!(file.proof(Tls::ADMIN), Err(ClusterFileError::Exposed { .. })));
            file.insecure = true;
            assert!(matches!(file.proof(Tls::ADMIN), Ok(Proof::None)));
            assert!(file.plaintext_warning().unwrap().contains("insecure"));
            (file.insecure, file.tls) = (false, Some(Tls::in_directory(Path::new("tls"))));
            file.refuse_exposure().unwrap();
        }
    }

    #[test]
    fn metrics_on_a_wildcard_are_scraped_at_the_advertised_host() {
        let file = parse("[metrics]\nbuyer-1 = '0.0.0.0:90'\nbuyer-2 = 'db:91'").unwrap();
        let urls = [0, 1, 2].map(|n| file.metrics_url(&file.buyer[n].name, &file.buyer[n].address));
        assert_eq!(urls, ["localhost:90", "db:91", "localhost:13"].map(|at| format!("http://{at}/metrics")));
    }

    #[test]
    fn listeners_follow_membership_changes() {
        let file = parse("[listen]\nproduct-5 = '0.0.0.0:1'\ncustomer-1 = '0.0.0.0:2'").unwrap();
        let file = file.without_member(Role::Product, "product-5").with_moved_node(
            "customer-1",
            &([10, 0, 0, 1], 9).into(),
            1,
        );
        assert_eq!(file.listen, [("customer-1".into(), "0.0.0.0:9".parse().unwrap())].into());
    }

    #[test]
    fn mistakes_are_named() {
        for (text, cause) in [
            ("[metrics]\nbuyer1 = 'localhost:9'", "\"buyer1\", which is not a process"),
            ("[listen]\nbuyer-1 = '0.0.0.0'", "port is missing"),
            ("[http]\ntrusted_proxies = ['10.0.0.0/33']", "a range like"),
            ("[tls]\nca = 'a'\ncert = 'b'\nkey = 'c'\npublic_key = 'd'", "together"),
        ] {
            assert!(parse(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
