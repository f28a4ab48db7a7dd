//! The adapter between [`HostPort`] and the released signatures that carry a `SocketAddr`.
//!
//! There, a host name is a placeholder in the IPv6 discard prefix `100::/64` (RFC 6666), which a process-wide
//! table maps back. Read such a value with `HostPort::from`, and write it with [`HostPort::intern`].
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::{fmt, io};

use parking_lot::RwLock;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};
use tokio::net::TcpListener;
use tonic::transport::{self, Endpoint};

use crate::host_port::{AddressError, HostPort, Repr};

const DISCARD_PREFIX: u128 = 0x100 << 112;
/// Distinct host names in the life of a process.
const NAMES_MAX: usize = 65_536;

static NAMES: RwLock<BTreeMap<IpAddr, Arc<str>>> = RwLock::new(BTreeMap::new());

impl HostPort {
    /// The value for a `SocketAddr` in a released signature. For a name it is a placeholder, which must not be
    /// dialed, bound or printed.
    ///
    /// # Errors
    /// The name is new, and the table is full or has another name with its hash.
    pub fn intern(&self) -> Result<SocketAddr, AddressError> {
        match &self.0 {
            Repr::Ip(socket) => Ok(*socket),
            Repr::Name(name, port) => Ok(SocketAddr::new(insert(&mut NAMES.write(), name)?, *port)),
        }
    }
}

fn insert(names: &mut BTreeMap<IpAddr, Arc<str>>, name: &Arc<str>) -> Result<IpAddr, AddressError> {
    let hash = Sha256::digest(&**name).iter().take(8).fold(0, |hash, byte| hash << 8 | u128::from(*byte));
    let placeholder = IpAddr::V6(Ipv6Addr::from(DISCARD_PREFIX | hash));
    if names.len() < NAMES_MAX {
        names.entry(placeholder).or_insert_with(|| Arc::clone(name));
        if names.len() == NAMES_MAX {
            tracing::error!("the table of host names is full: restart this process");
        }
    }
    match names.get(&placeholder) {
        Some(known) if known == name => Ok(placeholder),
        Some(_) => Err(AddressError::new(name, "its hash collides with that of another host name")),
        None => Err(AddressError::new(name, "this process has seen too many host names")),
    }
}

/// Turns a placeholder back into its name, and keeps any other address.
impl From<SocketAddr> for HostPort {
    fn from(socket: SocketAddr) -> Self {
        HostPort(Address(socket).name().map_or(Repr::Ip(socket), |name| Repr::Name(name, socket.port())))
    }
}

/// An [interned](HostPort::intern) host and port. Prefer [`HostPort`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(pub SocketAddr);

impl Address {
    /// See [`HostPort::TEXT_BYTES_MAX`].
    pub const TEXT_BYTES_MAX: usize = HostPort::TEXT_BYTES_MAX;

    /// [`HostPort::new`], then [`HostPort::intern`].
    pub fn new(host: &str, port: u16) -> Result<Self, AddressError> {
        HostPort::new(host, port)?.intern().map(Address)
    }

    /// [`HostPort::intern`] for a released signature that cannot fail. A name that the table refuses becomes an address
    /// that fails validation, and can be neither dialed nor bound.
    #[doc(hidden)]
    pub fn of(address: &HostPort) -> Self {
        Address(address.intern().unwrap_or((Ipv6Addr::from(DISCARD_PREFIX), 0).into()))
    }

    /// The host and port that it stands for.
    pub fn host_port(self) -> HostPort {
        self.0.into()
    }

    /// The host name, unless this is an IP address.
    pub fn name(self) -> Option<Arc<str>> {
        NAMES.read().get(&self.0.ip()).cloned()
    }

    /// See [`HostPort::host`].
    pub fn host(self) -> String {
        self.host_port().host()
    }

    /// See [`HostPort::is_loopback`].
    pub fn is_loopback(self) -> bool {
        self.host_port().is_loopback()
    }

    /// See [`HostPort::resolve_blocking`].
    pub fn resolve_blocking(self) -> io::Result<Vec<SocketAddr>> {
        self.host_port().resolve_blocking()
    }

    /// See [`HostPort::resolve`].
    pub async fn resolve(self) -> io::Result<Vec<SocketAddr>> {
        self.host_port().resolve().await
    }
}

/// See [`HostPort::listen`].
pub async fn listen(address: Address) -> io::Result<TcpListener> {
    address.host_port().listen().await
}

/// See [`HostPort::endpoint`].
pub fn endpoint(address: Address) -> Result<Endpoint, transport::Error> {
    address.host_port().endpoint()
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        text.parse::<HostPort>()?.intern().map(Address)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.host_port(), f)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<Address> for SocketAddr {
    fn from(address: Address) -> Self {
        address.0
    }
}

impl Serialize for Address {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Address {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// For `#[serde(with)]` on a `SocketAddr` that may stand for a host name.
pub mod serde_address {
    use super::{Address, Deserialize, Deserializer, Serialize, Serializer, SocketAddr};

    /// Writes `HOST:PORT`.
    pub fn serialize<S: Serializer>(address: &SocketAddr, serializer: S) -> Result<S::Ok, S::Error> {
        Address(*address).serialize(serializer)
    }

    /// Reads `HOST:PORT`.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
        Address::deserialize(deserializer).map(SocketAddr::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dial::Dialer;

    #[test]
    fn names_and_ip_addresses_survive_a_socket_address() {
        for text in
            ["db:7101", "db-0.db.shop.svc.:1", "10.0.0.1:80", "[::1]:7", "[fe80::1%3]:7", "[100::1]:7"]
        {
            let address: HostPort = text.parse().unwrap();
            let socket = address.intern().unwrap();
            assert_eq!(text.parse(), Ok(Address(socket)));
            assert_eq!(Address(socket).to_string(), text);
            assert_eq!(HostPort::from(socket), address);
        }
        assert_eq!("DB:1".parse::<Address>(), "db:1".parse());
        assert_ne!("db1:1".parse::<Address>(), "db2:1".parse());
    }

    #[test]
    fn a_full_table_and_a_collision_are_errors() {
        let (known, other): (Arc<str>, Arc<str>) = ("known".into(), "other".into());
        let filler = |n| (IpAddr::from(Ipv6Addr::from(n as u128)), Arc::clone(&other));
        let mut names = (1..NAMES_MAX).map(filler).collect();
        let placeholder = insert(&mut names, &known).unwrap();
        assert!(insert(&mut names, &"new".into()).unwrap_err().to_string().contains("too many host names"));
        assert_eq!(insert(&mut names, &known), Ok(placeholder));
        names.insert(placeholder, other);
        assert!(insert(&mut names, &known).unwrap_err().to_string().contains("collides"));
    }

    /// The table is shared, so no other test may intern `localhost`.
    #[tokio::test]
    async fn parsing_resolving_binding_and_dialing_intern_nothing() {
        let is_interned = || NAMES.read().values().any(|name| &**name == "localhost");
        let any_port: HostPort = "localhost:0".parse().unwrap();
        let listener = any_port.listen().await.unwrap();
        let bound = listener.local_addr().unwrap();
        let address = any_port.with_port(bound.port());
        assert!(address.resolve().await.unwrap().contains(&bound));
        let endpoint = address.endpoint().unwrap();
        let _dialing = tokio::spawn(async move { Dialer::default().connect(endpoint).await });
        tokio::time::timeout(std::time::Duration::from_secs(60), listener.accept()).await.unwrap().unwrap();
        assert!(!is_interned());
        address.intern().unwrap();
        assert!(is_interned());
    }
}
