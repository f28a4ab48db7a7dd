//! Bootstraps a database from one surviving node, after the permanent loss of its majority.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use agora_group::{broadcast, raft};
use agora_process::ClusterFile;
use agora_storage::Directory;
use anyhow::{Context, anyhow, bail, ensure};

use crate::args::Kind;
use crate::{member, node, working_copy};

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// Which group: customer, product or financial.
    pub database: &'static str,
    /// The last slot or log index recovered.
    pub upto: u64,
    /// All nodes of the database, with their new data directories.
    pub directories: Vec<(String, PathBuf)>,
}

/// Holds the new directories until all are complete.
const UNFINISHED: &str = ".unfinished";
/// Its subdirectory for the copy of the source. No node can have this name.
const SOURCE: &str = ".source";

/// Creates data directories under `into` for all nodes of a database, from the data of node `name`. That node
/// must be stopped, and its data is only read. Must be called within a tokio runtime.
///
/// # Errors
/// The node is unknown or running, its data is unusable, or a target exists. No directory is created then.
pub async fn recover(file: &ClusterFile, name: &str, into: &Path) -> anyhow::Result<Recovered> {
    let is_of = |kind: &Kind| file.find(kind.role(), name).is_ok();
    let kind = [Kind::Customer, Kind::Product, Kind::Financial].into_iter().find(is_of);
    let kind = kind.with_context(|| format!("the cluster file has no database node \"{name}\""))?;
    let survivor = file.data_of(name);
    if !survivor.is_dir() {
        bail!("{} does not exist", survivor.display());
    }
    let names = member::members(kind, file).into_values().map(|(name, _)| name);
    let directories: Vec<(String, PathBuf)> = names.map(|name| (name.clone(), into.join(name))).collect();
    if let Some((_, path)) = directories.iter().find(|(_, path)| path.exists()) {
        bail!("{} already exists", path.display());
    }
    let (source, absolute) = (survivor.canonicalize()?, std::path::absolute(into)?);
    let existing = absolute.ancestors().find_map(|path| path.canonicalize().ok());
    if existing.is_some_and(|path| path.starts_with(source)) {
        bail!("{} is inside {}, which must stay unchanged", into.display(), survivor.display());
    }
    // The data is private to its owner.
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(into)?;
    let staging = ClusterFile { data: into.join(UNFINISHED), ..file.clone() };
    if staging.data.exists() {
        std::fs::remove_dir_all(&staging.data)?;
    }
    let filled = fill(kind, file, name, &staging).await;
    let upto = filled
        .with_context(|| format!("can't recover the {} database from {}", kind.name(), survivor.display()));
    let recovered = upto.and_then(|upto| {
        for (name, path) in &directories {
            std::fs::rename(staging.data_of(name), path)?;
        }
        let synced = std::fs::File::open(into).and_then(|directory| directory.sync_all());
        synced.with_context(|| format!("can't sync {}", into.display()))?;
        Ok(Recovered { database: kind.name(), upto, directories })
    });
    // On failure the next attempt deletes it.
    let _ = std::fs::remove_dir_all(&staging.data);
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

async fn fill(kind: Kind, file: &ClusterFile, name: &str, staging: &ClusterFile) -> anyhow::Result<u64> {
    let copied = ClusterFile { data: staging.data.join(SOURCE), ..file.clone() };
    let (source, copy) = (file.data_of(name), copied.data_of(name));
    let [source_name, copy_name] = [&source, &copy].map(|path| path.display().to_string());
    tokio::task::spawn_blocking(move || working_copy::create(&source, &copy)).await??;
    // Name the source in errors, since the copy is about to be deleted.
    let rename = |error| anyhow!(format!("{error:#}").replace(&copy_name, &source_name));
    replay(kind, &copied, name, staging).await.map_err(rename)
}

async fn replay(kind: Kind, file: &ClusterFile, name: &str, staging: &ClusterFile) -> anyhow::Result<u64> {
    let survivor = node::open(kind, name, file).await?;
    let (members, directories) = (member::members(kind, file), create_all(kind, staging).await?);
    let (machine, runtime) = (member::machine(kind), tokio::runtime::Handle::current());
    let filled = tokio::task::spawn_blocking(move || match kind {
        Kind::Customer => {
            let ids: Vec<usize> = members.into_keys().collect();
            broadcast::recover_with_ids(machine, &survivor, &ids, &directories)
        }
        Kind::Product | Kind::Financial => {
            runtime.block_on(raft::recover(machine, &survivor, &members, &directories))
        }
    });
    Ok(filled.await??)
}
