//! Clients of the databases, past the frontends.

use std::time::Instant;

use agora_db_client::{CallError, Customer, Database, Options, Product, Schema};
use agora_proto::common::Idempotency;
use agora_proto::v1::{customer, product};
use agora_runtime::{ClusterConfig, ClusterFileError, Role};

use crate::network::MTU_BYTES;

/// Sends a write that shows whether one database commits, whatever the rest of the cluster does.
///
/// The write has a name that is too long. That makes it too large for a black hole, and the state machine refuses it
/// once it is committed, so it leaves no account or item behind.
#[derive(Clone)]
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
                let command = product::Command { idempotency, body };
                database.execute_once(&command, 0, deadline).await.map(drop)
            }
        }
    }
}

/// Connects to a database at this configuration's addresses. Fails if the operator's proof can't be loaded.
pub fn connect<S: Schema>(config: &ClusterConfig) -> Result<Database<S>, ClusterFileError> {
    connect_with(config, Options::default())
}

/// [`connect`] with other options.
pub fn connect_with<S: Schema>(
    config: &ClusterConfig,
    options: Options,
) -> Result<Database<S>, ClusterFileError> {
    let role = if S::DATABASE == Customer::DATABASE { Role::Customer } else { Role::Product };
    let dialer = config.dialer(role)?;
    let nodes = config.endpoints(role).iter().map(|node| (node.name.clone(), node.address.clone()));
    Ok(Database::new(nodes.collect(), options, dialer).patient())
}
