//! A database that has lost the majority of its nodes for good, founded anew from what one of them has.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use agora_customer::CustomerDb;
use agora_group::{MachineKind, broadcast, raft};
use agora_process::ClusterFile;
use agora_product::ProductDb;
use agora_storage::Directory;
use anyhow::{Context, anyhow, bail, ensure};

use crate::args::Kind;
use crate::{member, node, working_copy};

/// What was made of the data that are left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// Which database: customer or product.
    pub database: &'static str,
    /// Up to which slot of its log, or which entry.
    pub upto: u64,
    /// All nodes of the database, with their new data directories.
    pub directories: Vec<(String, PathBuf)>,
}

/// Where directories are until all of them are complete.
const UNFINISHED: &str = ".unfinished";
/// Below that, where the source is copied to. No node can have this name.
const SOURCE: &str = ".source";

/// Makes new data directories below `into` for all nodes of a database, each with what this node has. The node must not run, and its
/// data is only read. Must be called within a tokio runtime.
///
/// # Errors
/// There is no such node, it runs, its data can't be used, or there is something in the way. Then there is no new directory.
pub async fn recover(file: &ClusterFile, name: &str, into: &Path) -> anyhow::Result<Recovered> {
    let is_of = |kind: &Kind| file.find(kind.role(), name).is_ok();
    let kind = [Kind::Customer, Kind::Product].into_iter().find(is_of);
    let kind = kind.with_context(|| format!("the cluster file has no database node \"{name}\""))?;
    let left = file.data_of(name);
    if !left.is_dir() {
        bail!("{} does not exist", left.display());
    }
    let names = member::members(kind, file).into_values().map(|(name, _)| name);
    let directories: Vec<(String, PathBuf)> = names.map(|name| (name.clone(), into.join(name))).collect();
    if let Some((_, path)) = directories.iter().find(|(_, path)| path.exists()) {
        bail!("{} already exists", path.display());
    }
    let (source, absolute) = (left.canonicalize()?, std::path::absolute(into)?);
    let existing = absolute.ancestors().find_map(|path| path.canonicalize().ok());
    if existing.is_some_and(|path| path.starts_with(source)) {
        bail!("{} is inside {}, which must stay unchanged", into.display(), left.display());
    }
    // Others have no business in the data.
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(into)?;
    let there = ClusterFile { data: into.join(UNFINISHED), ..file.clone() };
    if there.data.exists() {
        std::fs::remove_dir_all(&there.data)?;
    }
    let filled = fill(kind, file, name, &there).await;
    let upto =
        filled.with_context(|| format!("can't recover the {} database from {}", kind.name(), left.display()));
    let recovered = upto.and_then(|upto| {
        for (name, path) in &directories {
            std::fs::rename(there.data_of(name), path)?;
        }
        let synced = std::fs::File::open(into).and_then(|directory| directory.sync_all());
        synced.with_context(|| format!("can't sync {}", into.display()))?;
        Ok(Recovered { database: kind.name(), upto, directories })
    });
    // What can't be removed now is removed by the next attempt.
    let _ = std::fs::remove_dir_all(&there.data);
    recovered
}

/// Creates the data directories of a database's nodes, in member order.
pub(crate) async fn create_all(kind: Kind, file: &ClusterFile) -> anyhow::Result<Vec<Directory>> {
    let mut directories = Vec::new();
    for (name, _) in member::members(kind, file).values() {
        ensure!(!file.data_of(name).exists(), "{} already exists", file.data_of(name).display());
        directories.push(node::open(kind, name, file).await?);
    }
    Ok(directories)
}

async fn fill(kind: Kind, file: &ClusterFile, name: &str, there: &ClusterFile) -> anyhow::Result<u64> {
    let copied = ClusterFile { data: there.data.join(SOURCE), ..file.clone() };
    let (source, copy) = (file.data_of(name), copied.data_of(name));
    let [source_name, copy_name] = [&source, &copy].map(|path| path.display().to_string());
    tokio::task::spawn_blocking(move || working_copy::create(&source, &copy)).await??;
    // The copy is gone by the time anybody reads an error about it.
    let rename = |error| anyhow!(format!("{error:#}").replace(&copy_name, &source_name));
    replay(kind, &copied, name, there).await.map_err(rename)
}

async fn replay(kind: Kind, file: &ClusterFile, name: &str, there: &ClusterFile) -> anyhow::Result<u64> {
    let left = node::open(kind, name, file).await?;
    let (members, directories) = (member::members(kind, file), create_all(kind, there).await?);
    let runtime = tokio::runtime::Handle::current();
    let filled = tokio::task::spawn_blocking(move || match kind {
        Kind::Customer => broadcast::recover(MachineKind::of::<CustomerDb>(), &left, &directories),
        Kind::Product => {
            let kind = MachineKind::of::<ProductDb>();
            runtime.block_on(raft::recover(kind, &left, &members, &directories))
        }
    });
    Ok(filled.await??)
}
