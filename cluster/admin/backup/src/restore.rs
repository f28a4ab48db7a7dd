//! Turns an archive into a data directory: completely, or not at all.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use agora_admin::write_file;
use agora_db_node::NewShop;
use agora_ledger::snapshot::postings;
use agora_net::Secret;
use agora_runtime::{ClusterConfig, RESTORE_STAGING};
use anyhow::{Context, ensure};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::archive::{Archive, Section};
use crate::create::sync_directory;

/// Creates `target.data`, with the cluster file and the data of all processes of `target`.
///
/// # Errors
/// The directory holds data, the archive can't be loaded, a disk fails, or `stop` is cancelled. Nothing is left behind.
pub async fn restore(
    mut archive: Archive,
    target: &ClusterConfig,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    target.validate()?;
    let target = ClusterConfig { data: std::path::absolute(&target.data)?, ..target.clone() };
    let (stop, runtime) = (stop.clone(), Handle::current());
    let restoring = tokio::task::spawn_blocking(move || {
        let failed = || format!("can't restore into {}", target.data.display());
        let staging = Staging::create(&target.data).with_context(failed)?;
        let staged = ClusterConfig { data: target.data.join(RESTORE_STAGING), ..target.clone() };
        archive.set_scratch(&staged.data);
        archive.stop = stop.clone();
        let shop = NewShop::random();
        for section in [Section::Ledger, Section::Customer, Section::Product, Section::Config] {
            match section {
                Section::Ledger => shop
                    .restore_ledger(&staged, &mut postings(archive.section(section)?))
                    .context("can't restore the ledger")?,
                Section::Customer => {
                    runtime.block_on(shop.restore_customer(&staged, archive.load(section)?))?
                }
                Section::Product => {
                    runtime.block_on(shop.restore_product(&staged, archive.load(section)?))?
                }
                Section::Config => write_file(&target, &staged.data.join("cluster.toml"))?,
            }
            ensure!(!stop.is_cancelled(), "interrupted");
        }
        staging.publish().with_context(failed)?;
        if target.has_secret() {
            Secret::open(&target.data)?.create()?;
        }
        Ok(())
    });
    restoring.await?
}

/// Checks that a directory can be restored into, before a backup is fetched.
///
/// # Errors
/// It exists and is not empty.
pub fn check_target(target: &Path) -> anyhow::Result<()> {
    if !target.exists() {
        return Ok(());
    }
    for entry in fs::read_dir(target)? {
        let name = entry?.file_name();
        ensure!(
            name == "lost+found" || name == Secret::FILE,
            "it is not empty (it holds {}): use a new or empty directory",
            name.display()
        );
    }
    Ok(())
}

/// Removes all that a restore has created, unless it is published.
struct Staging {
    target: PathBuf,
    /// The directories created for the target, innermost first.
    parents: Vec<PathBuf>,
    entries: Vec<PathBuf>,
}

impl Staging {
    fn create(target: &Path) -> anyhow::Result<Staging> {
        let parents = target.ancestors().take_while(|path| path.symlink_metadata().is_err());
        let parents = parents.map(Path::to_owned).collect();
        let mut staging = Staging { target: target.to_owned(), parents, entries: Vec::new() };
        DirBuilder::new().recursive(true).mode(0o700).create(target)?;
        check_target(target)?;
        // Fails if another restore got here first.
        DirBuilder::new().mode(0o700).create(target.join(RESTORE_STAGING))?;
        staging.entries.push(target.join(RESTORE_STAGING));
        Ok(staging)
    }

    fn publish(mut self) -> anyhow::Result<()> {
        let staged = self.target.join(RESTORE_STAGING);
        for entry in fs::read_dir(&staged)?.collect::<io::Result<Vec<_>>>()? {
            if entry.file_type()?.is_dir() {
                // A target that existed before may be world-readable.
                fs::set_permissions(entry.path(), std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
            }
            let path = self.target.join(entry.file_name());
            fs::rename(entry.path(), &path)?;
            self.entries.push(path);
        }
        sync_directory(&self.target)?;
        fs::remove_dir(staged)?;
        self.target.ancestors().take(self.parents.len() + 1).try_for_each(sync_directory)?;
        self.entries.clear();
        self.parents.clear();
        Ok(())
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // Best effort: the error that led here is the one to report.
        for path in self.entries.iter().rev() {
            let _ = fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
        }
        for path in &self.parents {
            let _ = fs::remove_dir(path);
        }
    }
}
