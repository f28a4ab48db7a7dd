//! Bootstraps a database from the state in a backup, or from one copy of its data after the permanent loss of its
//! majority.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use agora_customer::CustomerDb;
use agora_group::{RecoveryError, Seed};
use agora_ledger::Posting;
use agora_product::ProductDb;
use agora_proto::repair::Position;
use agora_runtime::{ClusterConfig, Role};
use agora_storage::{Directory, copy_data};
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
pub const UNFINISHED: &str = ".unfinished";
/// Its subdirectory for the copy of the source. No node can have this name.
const SOURCE: &str = ".source";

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

fn kind_of(role: Role) -> anyhow::Result<Kind> {
    [Kind::Customer, Kind::Product, Kind::Financial]
        .into_iter()
        .find(|kind| kind.role() == role)
        .context("that is no store")
}

/// The position of the copy at `source`, if a recovery can read all of it. It works in `scratch`, which it removes.
/// Must be called within a tokio runtime.
///
/// # Errors
/// The copy is in use or unusable.
pub async fn examine(
    config: &ClusterConfig,
    role: Role,
    source: &Path,
    scratch: &Path,
) -> anyhow::Result<Position> {
    let mut staging = ClusterConfig { data: scratch.into(), ..config.clone() };
    staging.endpoints_mut(role).truncate(1);
    let examined = fill(kind_of(role)?, source, &staging).await;
    // On failure the next attempt deletes it.
    let _ = fs::remove_dir_all(scratch);
    examined
}

/// Creates data directories under `into` for all members of a store, from the copy at `survivor`, which is only read.
/// Must be called within a tokio runtime.
///
/// # Errors
/// The copy is in use or unusable, or a target exists. No directory is created then.
pub async fn recover(
    config: &ClusterConfig,
    role: Role,
    survivor: &Path,
    into: &Path,
) -> anyhow::Result<Recovered> {
    let kind = kind_of(role)?;
    let names = member::members(kind, config).into_values().map(|(name, _)| name);
    let directories: Vec<(String, PathBuf)> = names.map(|name| (name.clone(), into.join(name))).collect();
    if let Some((_, path)) = directories.iter().find(|(_, path)| path.exists()) {
        bail!("{} already exists", path.display());
    }
    let staging = ClusterConfig { data: into.join(UNFINISHED), ..config.clone() };
    let filled = fill(kind, survivor, &staging).await;
    let filled = filled
        .with_context(|| format!("can't recover the {} database from {}", kind.name(), survivor.display()));
    let recovered = filled.and_then(|position| {
        let upto = agora_lineage::Position::from(&position).last_index();
        for (name, path) in &directories {
            fs::rename(staging.data_of(name), path)?;
        }
        let synced = File::open(into).and_then(|directory| directory.sync_all());
        synced.with_context(|| format!("can't sync {}", into.display()))?;
        Ok(Recovered { database: kind.name(), upto, directories })
    });
    // On failure the next attempt deletes it.
    let _ = fs::remove_dir_all(&staging.data);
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

/// Checks that writing to `target` leaves the copy at `source` alone.
///
/// # Errors
/// It lies inside that copy.
pub fn ensure_outside(source: &Path, target: &Path) -> anyhow::Result<()> {
    let existing = std::path::absolute(target)?.ancestors().find_map(|path| path.canonicalize().ok());
    let is_inside = existing.zip(source.canonicalize().ok()).is_some_and(|(path, own)| path.starts_with(own));
    ensure!(!is_inside, "{} is inside {}, which must stay unchanged", target.display(), source.display());
    Ok(())
}

/// Creates the directories of `staging`, whose data directory it first empties.
async fn fill(kind: Kind, source: &Path, staging: &ClusterConfig) -> anyhow::Result<Position> {
    fs::metadata(source)?;
    ensure_outside(source, &staging.data)?;
    if staging.data.exists() {
        fs::remove_dir_all(&staging.data)?;
    }
    // The data is private to its owner.
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&staging.data)?;
    let (from, to) = (source.to_owned(), staging.data.join(SOURCE));
    let [source_name, copy_name] = [&from, &to].map(|path| path.display().to_string());
    tokio::task::spawn_blocking(move || copy_data(&from, &to)).await??;
    // Name the source in errors, since the copy is about to be deleted.
    replay(kind, staging).await.map_err(|error| match error.downcast_ref() {
        Some(RecoveryError::Nothing(_)) => RecoveryError::Nothing(source.into()).into(),
        _ => anyhow!(format!("{error:#}").replace(&copy_name, &source_name)),
    })
}

async fn replay(kind: Kind, staging: &ClusterConfig) -> anyhow::Result<Position> {
    // It may lie in the place of another member.
    let path = staging.data.join(SOURCE);
    let owner = Directory::owner_of(&path).map(|identity| identity.node).unwrap_or_default();
    let survivor = data::open_at(kind, &owner, staging, path).await?;
    let (members, directories) = (member::members(kind, staging), create_all(kind, staging).await?);
    let (replication, runtime) = (member::replication(kind, staging), tokio::runtime::Handle::current());
    let filled = tokio::task::spawn_blocking(move || {
        runtime.block_on(replication.recover(member::machine(kind), &survivor, &members, &directories))
    });
    Ok(filled.await??)
}
