//! Bootstraps a database from the state in a backup.

use agora_customer::CustomerDb;
use agora_group::{Seed, broadcast, raft};
use agora_process::ClusterFile;
use agora_product::ProductDb;
use anyhow::Context;

use crate::args::Kind;
use crate::member;
use crate::recovery::create_all;

/// Creates the data directories of all customer nodes in `file`, as a new group with this state. Blocks.
///
/// # Errors
/// A directory exists, or a disk fails. The caller removes what was created.
pub async fn restore_customer(file: &ClusterFile, state: CustomerDb) -> anyhow::Result<()> {
    let directories = create_all(Kind::Customer, file).await?;
    let ids: Vec<usize> = member::members(Kind::Customer, file).into_keys().collect();
    broadcast::bootstrap_with_ids(&Seed::new(state), &ids, &directories)
        .context("can't restore the customer database")
}

/// The same for the product nodes.
///
/// # Errors
/// As [`restore_customer`].
pub async fn restore_product(file: &ClusterFile, state: ProductDb) -> anyhow::Result<()> {
    let (members, directories) =
        (member::members(Kind::Product, file), create_all(Kind::Product, file).await?);
    raft::bootstrap(&Seed::new(state), &members, &directories)
        .await
        .context("can't restore the product database")
}
