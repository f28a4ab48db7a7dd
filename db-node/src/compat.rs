//! The released entry points, which take a [`ClusterFile`].
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::io;
use std::path::{Path, PathBuf};

use agora_ledger::Posting;
use agora_net::Credentials;
use agora_process::ClusterFile;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::bootstrap;
use crate::ledger::node::{self, LedgerNode};
use crate::new_shop::NewShop;
use crate::repair::Run;

/// Bootstraps a database from one surviving node, after the permanent loss of its majority.
pub mod recovery {
    use super::*;
    pub use crate::bootstrap::Recovered;

    /// Creates data directories under `into` for all nodes of a database, from the data of the stopped node `name`.
    pub async fn recover(file: &ClusterFile, name: &str, into: &Path) -> anyhow::Result<Recovered> {
        bootstrap::recover(&file.into(), name, into).await
    }
}

/// Bootstraps a database from the state in a backup. After an error, the caller removes what was created.
pub mod restore {
    use super::*;

    /// Creates the data directories of all customer nodes in `file`, as a new group with this state. Blocks.
    pub async fn restore_customer(
        file: &ClusterFile,
        state: agora_customer::CustomerDb,
    ) -> anyhow::Result<()> {
        NewShop::UNNAMED.restore_customer(&file.into(), state).await
    }

    /// The same for the product nodes.
    pub async fn restore_product(file: &ClusterFile, state: agora_product::ProductDb) -> anyhow::Result<()> {
        NewShop::UNNAMED.restore_product(&file.into(), state).await
    }
}

/// Creates the data directories of all members in `file`, as a new group with these postings. Blocks.
pub fn restore_ledger(
    file: &ClusterFile,
    entries: &mut dyn Iterator<Item = io::Result<Posting>>,
) -> anyhow::Result<()> {
    NewShop::UNNAMED.restore_ledger(&file.into(), entries)
}

impl LedgerNode {
    /// Starts the member `name` of the file on the data in `path`. A ledger of an earlier format becomes a group of one.
    pub fn start<'a>(
        file: &'a ClusterFile,
        name: &'a str,
        path: PathBuf,
        credentials: Option<&'a Credentials>,
        stop: CancellationToken,
    ) -> BoxFuture<'a, anyhow::Result<LedgerNode>> {
        node::start_ledger(Run::only(file.into(), stop), name, path, credentials)
    }
}
