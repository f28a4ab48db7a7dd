//! Whom a limit counts against.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;

/// The key that limits apply to: the hash of an address or a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Client(u64);

impl Client {
    /// The client with this key.
    pub fn of(key: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        Client(hasher.finish())
    }

    /// IPv6 addresses are grouped by /64, because one host usually controls a whole prefix.
    pub fn at(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(address) => Client::of(address),
            IpAddr::V6(address) => Client::of(&address.segments()[..4]),
        }
    }

    /// This address's bucket for tokens that are not in the session cache.
    pub fn with_unknown_sessions(self) -> Self {
        Client::of(("unknown sessions", self))
    }

    /// As the owner of an anonymous call's deduplication record.
    pub fn owner(self) -> u64 {
        self.0
    }
}
