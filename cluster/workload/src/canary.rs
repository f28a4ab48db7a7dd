//! A write that shows whether one database commits, whatever the rest of the cluster does.
//!
//! It has a name that is too long. That makes it too large for a black hole, and the state machine refuses it
//! once it is committed, so it leaves no account or item behind.

use std::time::Instant;

use agora_db_client::{CallError, Customer, Database, Options, Product, Schema};
use agora_net::{Dialer, TlsError};
use agora_process::{ClusterFile, Role, Tls};
use agora_proto::common::Idempotency;
use agora_proto::{customer, product};

use crate::network::MTU_BYTES;

/// A client that sends such writes.
#[derive(Clone)]
#[non_exhaustive]
pub enum Canary {
    /// To the customer database.
    Customer(Database<Customer>),
    /// To the product database.
    Product(Database<Product>),
}

impl Canary {
    /// Commits one write.
    ///
    /// # Errors
    /// It was not acknowledged by the deadline.
    pub async fn write(&self, deadline: Instant) -> Result<(), CallError> {
        let key: [u8; 16] = rand::random();
        let (idempotency, name) = (Some(Idempotency::new("canary", &key, &[])), "x".repeat(MTU_BYTES + 1));
        match self {
            Canary::Customer(database) => {
                let account = customer::CreateAccount { username: name, ..Default::default() };
                let body = Some(customer::command::Body::CreateAccount(account));
                let command = customer::Command { idempotency, body, ..Default::default() };
                database.execute_once(&command, 0, deadline).await.map(drop)
            }
            Canary::Product(database) => {
                let item = product::RegisterItem { name, ..Default::default() };
                let body = Some(product::command::Body::RegisterItem(item));
                database.execute_once(&product::Command { idempotency, body }, 0, deadline).await.map(drop)
            }
        }
    }
}

/// Connects to a database at this file's addresses, with the admin certificate if TLS is on.
///
/// # Errors
/// The certificate can't be loaded.
pub fn connect<S: Schema>(file: &ClusterFile) -> Result<Database<S>, TlsError> {
    let (role, nodes) = match S::DATABASE {
        Customer::DATABASE => (Role::Customer, &file.customer),
        _ => (Role::Product, &file.product),
    };
    let dialer = Dialer::new(file.credentials(Tls::ADMIN)?.as_ref(), role.into());
    let nodes = nodes.iter().map(|node| (node.name.clone(), node.host_port())).collect();
    Ok(Database::new(nodes, Options::default(), dialer).patient())
}
