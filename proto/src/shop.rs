//! The shop's identity: which group holds each store, and how a caller asks for that group.

use std::fmt;

pub use generated::*;

mod generated {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.shop");
}

/// The gRPC metadata key of a stream, and the HTTP header of a call to the financial service, that holds a [`Wanted`].
pub const HEADER: &str = "agora-shop";
/// The key in the response metadata of such a stream that holds a [`Description`]. The stream ends when that is outdated.
pub const DESCRIPTION_KEY: &str = "agora-shop-bin";

/// A group in its shop. What a caller does not know is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The shop's id.
    pub shop: u64,
    /// The fencing generation.
    pub generation: u64,
    /// The cluster id.
    pub group: u64,
}

impl Identity {
    /// The inverse of `to_string`.
    pub fn parse(text: &str) -> Option<Identity> {
        let mut parts = text.splitn(3, '-').map(|part| u64::from_str_radix(part, 16).ok());
        Some(Identity { shop: parts.next()??, generation: parts.next()??, group: parts.next()?? })
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}-{:x}", self.shop, self.generation, self.group)
    }
}

/// Which group a caller wants to be served by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wanted {
    /// Any that is not known to be foreign.
    #[default]
    Any,
    /// The shop's, as far as the caller knows it.
    Shop(Identity),
    /// The ledger with this group id, even if it is foreign, in order to rebuild it.
    Rebuild(u64),
}

impl Wanted {
    /// The value of [`HEADER`], if one is to be sent.
    pub fn to_header(self) -> Option<String> {
        match self {
            Wanted::Any => None,
            Wanted::Shop(known) => Some(known.to_string()),
            Wanted::Rebuild(group) => Some(format!("rebuild-{group:x}")),
        }
    }

    /// The inverse of [`Wanted::to_header`]. `None` if the value is malformed.
    pub fn from_header(value: Option<&[u8]>) -> Option<Wanted> {
        let Some(value) = value else { return Some(Wanted::Any) };
        let text = str::from_utf8(value).ok()?;
        match text.strip_prefix("rebuild-") {
            Some(group) => u64::from_str_radix(group, 16).ok().map(Wanted::Rebuild),
            None => Identity::parse(text).map(Wanted::Shop),
        }
    }
}

impl Store {
    /// In the order of a record.
    pub const ALL: [Store; 3] = [Store::Customer, Store::Product, Store::Financial];

    /// Its group's name in commands and in the cluster file.
    pub fn name(self) -> &'static str {
        match self {
            Store::Customer => "customer",
            Store::Product => "product",
            Store::Financial => "financial",
            Store::Unspecified => "unknown",
        }
    }
}

impl Record {
    /// Its entry for a store.
    pub fn holder(&self, store: Store) -> Option<&Holder> {
        match store {
            Store::Customer => self.customer.as_ref(),
            Store::Product => self.product.as_ref(),
            Store::Financial => self.financial.as_ref(),
            Store::Unspecified => None,
        }
    }
}

impl Description {
    /// The identity of the node's own group.
    pub fn identity(&self) -> Identity {
        let shop = self.record.as_ref().map_or(0, |record| record.id);
        Identity { shop, generation: self.generation, group: self.group }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Identity = Identity { shop: u64::MAX, generation: 5, group: 7 };

    #[test]
    fn a_header_reads_back_and_garbage_does_not() {
        for wanted in [Wanted::Any, Wanted::Shop(OWN), Wanted::Shop(Identity::default()), Wanted::Rebuild(77)]
        {
            assert_eq!(Wanted::from_header(wanted.to_header().as_deref().map(str::as_bytes)), Some(wanted));
        }
        for garbage in [&b""[..], b"1-2", b"1-2-3-4", b"rebuild-", b"\xff"] {
            assert_eq!(Wanted::from_header(Some(garbage)), None);
        }
    }
}
