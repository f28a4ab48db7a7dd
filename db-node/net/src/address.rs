//! `HOST:PORT`, where the host is an IP address or a name.
//!
//! The public types of all crates carry a `SocketAddr`. A name travels through them interned, as a
//! placeholder in the IPv6 discard prefix `100::/64` (RFC 6666), at which no real host can be. So parse,
//! print, dial and bind through [`Address`]: files, logs and peers must only see the name.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::pki_types::DnsName;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};

const DISCARD_PREFIX: u128 = 0x100 << 112;
/// Distinct host names in the life of a process.
const NAMES_MAX: usize = 65_536;

static NAMES: RwLock<BTreeMap<IpAddr, Arc<str>>> = RwLock::new(BTreeMap::new());

/// A host and a port. For a host name, the field holds a placeholder that only this type can interpret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(pub SocketAddr);

/// Why a text is not an address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid address: {why}")]
pub struct AddressError {
    text: String,
    why: &'static str,
}

impl AddressError {
    fn new(text: &str, why: &'static str) -> Self {
        AddressError { text: text.chars().take(Address::TEXT_BYTES_MAX).collect(), why }
    }
}

impl Address {
    /// The longest DNS name with a port.
    pub const TEXT_BYTES_MAX: usize = 260;

    /// Joins a name or an IP address with a port, without resolving anything.
    ///
    /// # Errors
    /// The host is neither.
    pub fn new(host: &str, port: u16) -> Result<Self, AddressError> {
        let ip = host.parse().or_else(|_| intern(host)).map_err(|why| AddressError::new(host, why))?;
        Ok(Address(SocketAddr::new(ip, port)))
    }

    /// The host name, unless this is an IP address.
    pub fn name(self) -> Option<Arc<str>> {
        NAMES.read().get(&self.0.ip()).cloned()
    }

    /// The host name or the IP address.
    pub fn host(self) -> String {
        self.name().map_or_else(|| self.0.ip().to_string(), |name| name.to_string())
    }

    /// Whether it is known, without resolving, to stay on this machine.
    pub fn is_loopback(self) -> bool {
        self.0.ip().is_loopback() || self.name().as_deref() == Some("localhost")
    }
}

fn intern(host: &str) -> Result<IpAddr, &'static str> {
    DnsName::try_from(host).map_err(|_| "the host is neither an IP address nor a DNS name")?;
    let name = host.to_ascii_lowercase();
    let hash = Sha256::digest(&name).iter().take(8).fold(0, |hash, byte| hash << 8 | u128::from(*byte));
    let placeholder = IpAddr::V6(Ipv6Addr::from(DISCARD_PREFIX | hash));
    let mut names = NAMES.write();
    if names.len() >= NAMES_MAX && !names.contains_key(&placeholder) {
        return Err("this process has seen too many host names");
    }
    let known = names.entry(placeholder).or_insert_with(|| name.as_str().into());
    if **known == *name { Ok(placeholder) } else { Err("its hash collides with that of another host name") }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        if let Ok(address) = text.parse() {
            return Ok(Address(address));
        }
        let wrong = |why| AddressError::new(text, why);
        if text.contains("://") {
            return Err(wrong("write HOST:PORT, without a scheme"));
        }
        let (host, port) =
            text.rsplit_once(':').ok_or_else(|| wrong("the port is missing; write HOST:PORT"))?;
        let port = port.parse().map_err(|_| wrong("the port must be a number up to 65535"))?;
        if host.contains(':') {
            return Err(wrong("an IPv6 address goes in brackets, as in [::1]:7101"));
        }
        Address::new(host, port).map_err(|error| wrong(error.why))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => write!(f, "{name}:{}", self.0.port()),
            None => fmt::Display::fmt(&self.0, f),
        }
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
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn names_and_ip_addresses_survive_a_socket_address() {
        for text in ["localhost:7101", "db-0.db.shop.svc.:1", "10.0.0.1:80", "[::1]:7"] {
            assert_eq!(Address(text.parse::<Address>().unwrap().into()).to_string(), text);
        }
        assert_eq!("DB:1".parse::<Address>(), "db:1".parse());
        assert_ne!("db1:1".parse::<Address>(), "db2:1".parse());
    }

    #[test]
    fn mistakes_are_named() {
        let long = format!("{}a:1", "a.".repeat(130));
        for (text, cause) in [
            ("db", "port is missing"),
            ("db:70000", "up to 65535"),
            ("https://db:1", "scheme"),
            ("::1:7101", "brackets"),
            ("10.0.0.256:1", "neither"),
            (":1", "neither"),
            (&long, "neither"),
        ] {
            assert!(text.parse::<Address>().unwrap_err().to_string().contains(cause), "{text}");
        }
    }

    #[test]
    fn whatever_parses_round_trips_and_makes_a_uri() {
        let pieces = ["a", "Z", "7", ".", "-", "_", ":", "[", "]", "::1", "1.2.3.4", " ", "é", "/", "@"];
        let (mut random, mut parsed) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..20_000 {
            let count = random.random_range(0..6);
            let host: String = (0..count).map(|_| *pieces.choose(&mut random).unwrap()).collect();
            if let Ok(address) = format!("{host}:{}", random.random_range(0..70_000)).parse::<Address>() {
                assert_eq!(address.to_string().parse(), Ok(address));
                assert!(crate::endpoint(address).is_ok(), "{address}");
                parsed += 1;
            }
        }
        assert!(parsed > 1000, "{parsed}");
    }
}
