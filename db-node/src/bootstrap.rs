//! Bootstraps a database from the state in a backup, or from one surviving node after the permanent loss of its
//! majority.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use agora_customer::CustomerDb;
use agora_group::Seed;
use agora_ledger::Posting;
use agora_product::ProductDb;
use agora_runtime::ClusterConfig;
use agora_storage::{Directory, Repair, StorageError};
use anyhow::{Context, anyhow, bail, ensure};

use crate::args::Kind;
use crate::new_shop::NewShop;
use crate::{data, member};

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
/// The file that a running node keeps locked.
const LOCK: &str = "lock";
const SKIPPED: [&str; 3] = ["lost+found", "scratch", "repairs"];
/// Deeper than any data directory. It ends cycles of symlinks.
const DEPTH_MAX: usize = 8;

impl NewShop {
    /// Restores the customer database.
    pub async fn restore_customer(self, config: &ClusterConfig, state: CustomerDb) -> anyhow::Result<()> {
        restore(Kind::Customer, config, self.seed(state)).await
    }

    /// Restores the product database.
    pub async fn restore_product(self, config: &ClusterConfig, state: ProductDb) -> anyhow::Result<()> {
        restore(Kind::Product, config, self.seed(state)).await
    }

    /// Restores the ledger.
    pub fn restore_ledger(
        self,
        config: &ClusterConfig,
        entries: &mut dyn Iterator<Item = io::Result<Posting>>,
    ) -> anyhow::Result<()> {
        crate::ledger::node::restore_ledger(self, config, entries)
    }
}

async fn restore(kind: Kind, config: &ClusterConfig, seed: Seed) -> anyhow::Result<()> {
    let (members, directories) = (member::members(kind, config), create_all(kind, config).await?);
    let restored = member::replication(kind, config).bootstrap(&seed, &members, &directories).await;
    restored.with_context(|| format!("can't restore the {} database", kind.name()))
}

/// Creates data directories under `into` for all nodes of a database, from the data of node `name`. That node
/// must be stopped, and its data is only read. Must be called within a tokio runtime.
///
/// # Errors
/// The node is unknown or running, its data is unusable, or a target exists. No directory is created then.
pub async fn recover(config: &ClusterConfig, name: &str, into: &Path) -> anyhow::Result<Recovered> {
    let is_of = |kind: &Kind| config.find(kind.role(), name).is_ok();
    let kind = [Kind::Customer, Kind::Product, Kind::Financial].into_iter().find(is_of);
    let kind = kind.with_context(|| format!("the cluster file has no database node \"{name}\""))?;
    let survivor = config.data_of(name);
    if !survivor.is_dir() {
        bail!("{} does not exist", survivor.display());
    }
    let names = member::members(kind, config).into_values().map(|(name, _)| name);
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
    fs::DirBuilder::new().recursive(true).mode(0o700).create(into)?;
    let unfinished = into.join(UNFINISHED);
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished)?;
    }
    let filled = fill_from_newest(kind, config, name, &unfinished).await;
    let filled = filled
        .with_context(|| format!("can't recover the {} database from {}", kind.name(), survivor.display()));
    let recovered = filled.and_then(|(upto, staging)| {
        for (name, path) in &directories {
            fs::rename(staging.data_of(name), path)?;
        }
        let synced = File::open(into).and_then(|directory| directory.sync_all());
        synced.with_context(|| format!("can't sync {}", into.display()))?;
        Ok(Recovered { database: kind.name(), upto, directories })
    });
    // On failure the next attempt deletes it.
    let _ = fs::remove_dir_all(&unfinished);
    recovered
}

/// Creates the data directories of a database's nodes, in member order.
async fn create_all(kind: Kind, config: &ClusterConfig) -> anyhow::Result<Vec<Directory>> {
    let mut directories = Vec::new();
    for (name, _) in member::members(kind, config).values() {
        ensure!(!config.data_of(name).exists(), "{} already exists", config.data_of(name).display());
        directories.push(data::open(kind, name, config).await?);
    }
    Ok(directories)
}

/// A node whose repair has not finished also has the data that it set aside, which may be the only whole copy.
async fn fill_from_newest(
    kind: Kind,
    config: &ClusterConfig,
    name: &str,
    unfinished: &Path,
) -> anyhow::Result<(u64, ClusterConfig)> {
    let staging = |name: String| ClusterConfig { data: unfinished.join(name), ..config.clone() };
    let (own, first) = (config.data_of(name), staging("own".into()));
    let mut newest = fill(kind, own.clone(), name, &first).await.map(|upto| (upto, first));
    let is_running = |error: &anyhow::Error| matches!(error.downcast_ref(), Some(StorageError::InUse { .. }));
    for repair in Repair::all(&own)?.into_iter().filter(Repair::has_old_data) {
        if newest.as_ref().is_err_and(is_running) {
            break;
        }
        let (staging, old) = (staging(repair.began_ms.to_string()), repair.path.display());
        match fill(kind, repair.path.clone(), name, &staging).await {
            Ok(upto) if newest.as_ref().is_ok_and(|(newest, _)| *newest >= upto) => {}
            Ok(upto) => {
                tracing::warn!(
                    "using {old}, which the node set aside for a repair, and which is ahead of its new data"
                );
                newest = Ok((upto, staging));
            }
            Err(error) => tracing::warn!("the data that the node set aside is of no use: {error:#}"),
        }
    }
    newest
}

async fn fill(kind: Kind, source: PathBuf, name: &str, staging: &ClusterConfig) -> anyhow::Result<u64> {
    let copied = ClusterConfig { data: staging.data.join(SOURCE), ..staging.clone() };
    let copy = copied.data_of(name);
    let [source_name, copy_name] = [&source, &copy].map(|path| path.display().to_string());
    tokio::task::spawn_blocking(move || copy_data(&source, &copy)).await??;
    // Name the source in errors, since the copy is about to be deleted.
    let rename = |error| anyhow!(format!("{error:#}").replace(&copy_name, &source_name));
    replay(kind, &copied, name, staging).await.map_err(rename)
}

async fn replay(
    kind: Kind,
    config: &ClusterConfig,
    name: &str,
    staging: &ClusterConfig,
) -> anyhow::Result<u64> {
    let survivor = data::open(kind, name, config).await?;
    let (members, directories) = (member::members(kind, config), create_all(kind, staging).await?);
    let (replication, runtime) = (member::replication(kind, config), tokio::runtime::Handle::current());
    let filled = tokio::task::spawn_blocking(move || {
        runtime.block_on(replication.recover(member::machine(kind), &survivor, &members, &directories))
    });
    Ok(filled.await??)
}

/// Copies a stopped node's data directory. Opening one replays and tidies it, so recovery opens only a copy. Only
/// reads `source`, which may be on a read-only file system. Blocks.
fn copy_data(source: &Path, copy: &Path) -> anyhow::Result<()> {
    let lock = match File::open(source.join(LOCK)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        opened => Some(opened.context("can't open its lock file")?),
    };
    match lock.as_ref().map_or(Ok(()), File::try_lock_shared) {
        Err(TryLockError::WouldBlock) => bail!(StorageError::InUse { directory: source.to_owned() }),
        locked => locked.context("can't lock it")?,
    }
    copy_tree(source, copy, 0)
}

fn copy_tree(from: &Path, to: &Path, depth: usize) -> anyhow::Result<()> {
    ensure!(depth <= DEPTH_MAX, "{} is nested too deeply for a data directory", from.display());
    let failed = || format!("can't copy {} to {}", from.display(), to.display());
    let metadata = from.metadata().with_context(failed)?;
    if metadata.is_file() {
        // Not `fs::copy`, which would keep a read-only mode.
        File::open(from)
            .and_then(|mut file| io::copy(&mut file, &mut File::create(to)?))
            .with_context(failed)?;
    } else if metadata.is_dir() {
        fs::create_dir_all(to).with_context(failed)?;
        for entry in fs::read_dir(from).with_context(failed)? {
            let name = entry.with_context(failed)?.file_name();
            if SKIPPED.iter().all(|skipped| name != *skipped) {
                copy_tree(&from.join(&name), &to.join(&name), depth + 1)?;
            }
        }
    }
    Ok(())
}
