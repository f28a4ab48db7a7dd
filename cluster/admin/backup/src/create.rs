//! Creates a backup, or a temporary snapshot.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use agora_runtime::ClusterConfig;
use anyhow::{Context, ensure};

use crate::archive::Archive;
use crate::export::Table;
use crate::partial;
use crate::transfer::{Destination, Progress, transfer};

/// Backs a running cluster up into a new file of mode 0600, and returns its size. The file appears complete or not at all.
///
/// # Errors
/// The file exists or can't be written, or a store stays unavailable for `timeout`.
pub async fn backup(
    cluster: &ClusterConfig,
    path: &Path,
    timeout: Duration,
    progress: Progress<'_>,
) -> anyhow::Result<u64> {
    ensure!(!path.is_dir(), "{} is a directory: add --keep N, or give a file name", path.display());
    ensure!(path.symlink_metadata().is_err(), "{} already exists: choose another name", path.display());
    let failed = || format!("can't write {}", path.display());
    let absolute = std::path::absolute(path).with_context(failed)?;
    let directory = absolute.parent().with_context(failed)?;
    let partial = partial::create(directory).with_context(failed)?;
    let bytes =
        transfer(cluster, None, None, partial.as_file(), Destination::File, timeout, progress).await?;
    partial.persist_noclobber(path).map_err(|failure| failure.error).with_context(failed)?;
    sync_directory(directory)?;
    Ok(bytes)
}

/// Backs a running cluster up into an open file or pipe, and returns the size. It needs no temporary file.
///
/// # Errors
/// Writing fails, a store stays unavailable for `timeout`, or a node fails during its transfer. What was written
/// then has no valid checksum.
pub async fn backup_to_stream(
    cluster: &ClusterConfig,
    stream: &File,
    timeout: Duration,
    progress: Progress<'_>,
) -> anyhow::Result<u64> {
    transfer(cluster, None, None, stream, Destination::Stream, timeout, progress).await
}

/// A consistent cut of a running cluster, in an unnamed temporary file. With `only`, it has just what that export needs.
///
/// # Errors
/// The file can't be written, or a store stays unavailable for `timeout`.
pub async fn snapshot(
    cluster: &ClusterConfig,
    only: Option<Table>,
    timeout: Duration,
) -> anyhow::Result<Archive> {
    temporary(cluster, None, only, timeout).await
}

/// Like [`snapshot`], but with the ledger of this group id, which is being rebuilt and need not be the shop's yet.
pub async fn snapshot_with_ledger(
    cluster: &ClusterConfig,
    rebuilt: Option<u64>,
    timeout: Duration,
) -> anyhow::Result<Archive> {
    temporary(cluster, rebuilt, None, timeout).await
}

async fn temporary(
    cluster: &ClusterConfig,
    rebuilt: Option<u64>,
    only: Option<Table>,
    timeout: Duration,
) -> anyhow::Result<Archive> {
    let failed = || format!("can't create a temporary file in {}", std::env::temp_dir().display());
    let file = tempfile::tempfile().with_context(failed)?;
    transfer(cluster, rebuilt, only, &file, Destination::Temporary, timeout, &|_, _| {}).await?;
    tokio::task::spawn_blocking(|| Archive::verify(file)).await?
}

pub(crate) fn sync_directory(path: &Path) -> anyhow::Result<()> {
    let synced = File::open(path).and_then(|directory| directory.sync_all());
    synced.with_context(|| format!("can't sync {}", path.display()))
}
