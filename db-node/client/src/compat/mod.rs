//! The released schemas, and the constructors that take a `SocketAddr`.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

pub(crate) mod older_nodes;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use agora_net::Dialer;
use agora_proto::common::Refusal;
use agora_proto::v1::customer::{Account, SetDisabled, SigningKey, SigningKeys};
use agora_proto::{customer, product};

use crate::database::Database;
use crate::operations::{self, Outcome};
use crate::options::Options;
use crate::schema::{Commands, Schema, schema};

schema! {
    /// The customer database: accounts, sessions, carts, purchases.
    Customer: "customer", ToAnyNode, customer
}
schema! {
    /// The product database: items, search, stock, reservations, feedback.
    Product: "product", ToTheLeader, product
}

impl<S: Schema> Database<S> {
    /// [`Database::connect_with`] without TLS.
    pub fn connect(nodes: Vec<(String, SocketAddr)>, options: Options) -> Self {
        Self::connect_with(nodes, options, Dialer::default())
    }

    /// [`Database::new`] with [interned](agora_net::HostPort::intern) addresses.
    pub fn connect_with(nodes: Vec<(String, SocketAddr)>, options: Options, dialer: Dialer) -> Self {
        Self::new(nodes.into_iter().map(|(name, address)| (name, address.into())).collect(), options, dialer)
    }
}

/// Each of these returns its result or the refusal, and fails as [`Database::execute`] does.
impl Database<Customer> {
    /// Disables an account, which ends its sessions, or enables it. Retry an unknown outcome with the same key.
    pub async fn set_disabled(&self, change: SetDisabled, key: &[u8], deadline: Instant) -> Outcome<Account> {
        operations::set_disabled(&self.cast(), change, key, deadline).await
    }

    /// The keys that sign and verify JWTs.
    pub async fn signing_keys(&self, deadline: Instant) -> Outcome<SigningKeys> {
        operations::signing_keys(&self.cast(), deadline).await
    }

    /// Replaces the signing key, if it is still `old`. All earlier keys stop verifying within `overlap`.
    pub async fn rotate_signing_key(
        &self,
        old: Option<SigningKey>,
        new: SigningKey,
        overlap: Duration,
        deadline: Instant,
    ) -> Outcome<SigningKeys> {
        operations::rotate_signing_key(&self.cast(), old, new, overlap, deadline).await
    }

    /// When the last backup finished, since the Unix epoch. Zero if there was none.
    pub async fn last_backup(&self, deadline: Instant) -> Outcome<Duration> {
        operations::last_backup(&self.cast(), deadline).await
    }

    /// Sets the date of the last backup to now, and returns it.
    pub async fn record_backup(&self, deadline: Instant) -> Outcome<Duration> {
        operations::record_backup(&self.cast(), deadline).await
    }

    /// The id of some completed purchase, if there is one.
    pub async fn any_purchase(&self, deadline: Instant) -> Outcome<Option<[u8; 16]>> {
        operations::any_purchase(&self.cast(), deadline).await
    }
}
