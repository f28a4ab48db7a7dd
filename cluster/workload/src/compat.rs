//! The released forms of the link proxies' constructors, the database clients and a report's table.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::collections::BTreeMap;
use std::io;
use std::time::Instant;

use agora_db_client::{CallError, Customer, Database, Product, Schema};
use agora_net::TlsError;
use agora_process::ClusterFile;
use maud::{Markup, Render, html};

use crate::databases;
use crate::network::Network;
use crate::network::start::{Callers, Proxies};

type Views = BTreeMap<String, ClusterFile>;

impl Network {
    /// Starts the proxies, and returns each process's cluster file by name. Fails if a proxy can't bind a port.
    pub async fn start(file: &ClusterFile) -> io::Result<(Network, BTreeMap<String, ClusterFile>)> {
        start(file, Callers::Processes).await.map(|(network, views, _)| (network, views))
    }

    /// The same for the links within each group only.
    pub async fn within_groups(file: &ClusterFile) -> io::Result<(Network, BTreeMap<String, ClusterFile>)> {
        start(file, Callers::Groups).await.map(|(network, views, _)| (network, views))
    }

    /// [`Network::start`] with proxies for clients too. The last file has the addresses that they call.
    pub async fn with_clients(
        file: &ClusterFile,
    ) -> io::Result<(Network, BTreeMap<String, ClusterFile>, ClusterFile)> {
        start(file, Callers::All).await
    }
}

async fn start(file: &ClusterFile, callers: Callers) -> io::Result<(Network, Views, ClusterFile)> {
    let Proxies { network, views, outside } = Proxies::start(&file.into(), callers).await?;
    Ok((network, views.into_iter().map(|(name, view)| (name, view.into())).collect(), outside.into()))
}

/// A client whose writes are committed and then refused, so that they leave nothing behind.
#[derive(Clone)]
#[non_exhaustive]
pub enum Canary {
    /// To the customer database.
    Customer(Database<Customer>),
    /// To the product database.
    Product(Database<Product>),
}

impl Canary {
    /// Commits one write. Fails unless it is acknowledged by the deadline.
    pub async fn write(&self, deadline: Instant) -> Result<(), CallError> {
        match self {
            Canary::Customer(database) => databases::Canary::Customer(database.cast()).write(deadline).await,
            Canary::Product(database) => databases::Canary::Product(database.cast()).write(deadline).await,
        }
    }
}

/// Connects to a database at this file's addresses. Fails if TLS is on, and the admin certificate can't be loaded.
pub fn connect<S: Schema>(file: &ClusterFile) -> Result<Database<S>, TlsError> {
    databases::connect(&file.into())
}

/// A table whose first column has names, and all others figures.
pub fn table(header: &[impl Render], rows: impl IntoIterator<Item = Vec<String>>) -> Markup {
    html! {
        div.scroll {
            table {
                thead { tr { @for name in header { th scope="col" { (name) } } } }
                tbody { @for row in rows { tr { @for cell in row { td { (cell) } } } } }
            }
        }
    }
}
