//! `HOST:PORT`, where the host is an IP address or a name.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

use rustls::pki_types::DnsName;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An IP address or a DNS name, with a port. Cheap to clone.
///
/// Names are lowercased, and compared without resolving them. The order is only for use as a map key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort(pub(crate) Repr);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Repr {
    /// Includes the IPv6 scope id.
    Ip(SocketAddr),
    Name(Arc<str>, u16),
}

/// Why a text is not an address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid address: {why}")]
pub struct AddressError {
    text: String,
    why: &'static str,
}

impl AddressError {
    pub(crate) fn new(text: &str, why: &'static str) -> Self {
        AddressError { text: text.chars().take(HostPort::TEXT_BYTES_MAX).collect(), why }
    }
}

impl HostPort {
    /// The longest DNS name with a port.
    pub const TEXT_BYTES_MAX: usize = 260;

    /// Joins a name or an IP address with a port, without resolving anything.
    ///
    /// # Errors
    /// The host is neither.
    pub fn new(host: &str, port: u16) -> Result<Self, AddressError> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok((ip, port).into());
        }
        DnsName::try_from(host)
            .map_err(|_| AddressError::new(host, "the host is neither an IP address nor a DNS name"))?;
        Ok(HostPort(Repr::Name(host.to_ascii_lowercase().into(), port)))
    }

    /// The socket address, unless the host is a name.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        if let Repr::Ip(socket) = self.0 { Some(socket) } else { None }
    }

    /// The name, or the IP address without brackets and scope id.
    pub fn host(&self) -> String {
        match &self.0 {
            Repr::Ip(socket) => socket.ip().to_string(),
            Repr::Name(name, _) => name.to_string(),
        }
    }

    /// The port.
    pub fn port(&self) -> u16 {
        match self.0 {
            Repr::Ip(socket) => socket.port(),
            Repr::Name(_, port) => port,
        }
    }

    /// The same host with another port.
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        let mut repr = self.0.clone();
        match &mut repr {
            Repr::Ip(socket) => socket.set_port(port),
            Repr::Name(_, old) => *old = port,
        }
        HostPort(repr)
    }

    /// Whether it is known, without resolving, to stay on this machine.
    pub fn is_loopback(&self) -> bool {
        match &self.0 {
            Repr::Ip(socket) => socket.ip().is_loopback(),
            Repr::Name(name, _) => &**name == "localhost",
        }
    }

    /// Whether the host is the wildcard `0.0.0.0` or `::`.
    pub fn is_unspecified(&self) -> bool {
        self.socket_addr().is_some_and(|socket| socket.ip().is_unspecified())
    }

    /// Whether peers can dial it: it names one host and one port.
    pub fn is_dialable(&self) -> bool {
        let is_multicast = self.socket_addr().is_some_and(|socket| socket.ip().is_multicast());
        self.port() != 0 && !self.is_unspecified() && !is_multicast
    }
}

impl<I: Into<IpAddr>> From<(I, u16)> for HostPort {
    fn from(socket: (I, u16)) -> Self {
        HostPort(Repr::Ip(socket.into()))
    }
}

impl From<SocketAddr> for HostPort {
    fn from(socket: SocketAddr) -> Self {
        HostPort(Repr::Ip(socket))
    }
}

impl FromStr for HostPort {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        if let Ok(address) = text.parse() {
            return Ok(HostPort(Repr::Ip(address)));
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
        HostPort::new(host, port).map_err(|error| wrong(error.why))
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Repr::Ip(socket) => fmt::Display::fmt(socket, f),
            Repr::Name(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

impl fmt::Debug for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for HostPort {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for HostPort {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn only_one_host_with_a_port_is_dialable() {
        let is_dialable = |text: &str| text.parse::<HostPort>().unwrap().is_dialable();
        assert!(["db:1", "10.0.0.1:1", "[::1]:1"].into_iter().all(is_dialable));
        assert!(!["db:0", "0.0.0.0:1", "[::]:1", "224.0.0.1:1"].into_iter().any(is_dialable));
    }

    #[test]
    fn another_port_keeps_the_host_and_its_scope() {
        for host in ["db", "10.0.0.1", "[fe80::1%3]"] {
            let address: HostPort = format!("{host}:1").parse().unwrap();
            assert_eq!(address.with_port(2).to_string(), format!("{host}:2"));
        }
    }

    #[test]
    fn names_ignore_case() {
        assert_eq!("DB:1".parse::<HostPort>(), "db:1".parse());
        assert_ne!("db1:1".parse::<HostPort>(), "db2:1".parse());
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
            assert!(text.parse::<HostPort>().unwrap_err().to_string().contains(cause), "{text}");
        }
    }

    #[test]
    fn a_parsed_address_round_trips_and_makes_a_uri() {
        let pieces = ["a", "Z", "7", ".", "-", "_", ":", "[", "]", "::1", "1.2.3.4", " ", "é", "/", "@"];
        let (mut random, mut parsed) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..20_000 {
            let count = random.random_range(0..6);
            let host: String = (0..count).map(|_| *pieces.choose(&mut random).unwrap()).collect();
            if let Ok(address) = format!("{host}:{}", random.random_range(0..70_000)).parse::<HostPort>() {
                assert_eq!(address.to_string().parse(), Ok(address.clone()));
                assert!(address.endpoint().is_ok(), "{address}");
                parsed += 1;
            }
        }
        assert!(parsed > 1000, "{parsed}");
    }
}
