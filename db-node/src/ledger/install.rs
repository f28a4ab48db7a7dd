//! Makes the data directory of a member from the postings of a snapshot, or of an [earlier format](super::migrate).
//!
//! 1. Build and sync a node's directory in `node.new/`.
//! 2. Replace the file `conf` atomically, which is the commit point.
//! 3. Move the node's files up.
//!
//! After a crash, the next start begins anew if step 2 was not reached, and repeats step 3 if it was.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use agora_group::{Peers, Replication, catch_history_failure, temporary_history};
use agora_ledger::{Loader, Posting};
use agora_runtime::History;
use tokio_util::sync::CancellationToken;

use super::files::{corrupt, if_exists, lock, unusable};
use crate::data::open_ledger;
use crate::new_shop::NewShop;

/// Format 1 has sled's settings in this file, and format 2 its name. Both releases reject the new content, so it stays
/// to fence them off.
pub(super) const MARKER: &str = "conf";
const NEW_MARKER: &str = "conf.new";
pub(super) const MIGRATED: &[u8] = b"agora-financial-ledger-3\n";
const STAGING: &str = "node.new";
/// Holds the transactions until they are all read.
const SCRATCH: &str = "node.tmp";
pub(super) const IDENTITY: &str = "identity";
pub(super) const LEFTOVERS: [&str; 3] = [STAGING, SCRATCH, NEW_MARKER];

/// Fills the empty directories of these members with the entries. Blocks.
pub(super) fn restore(
    paths: &[PathBuf],
    members: &Peers,
    history: History,
    shop: NewShop,
    entries: &mut dyn Iterator<Item = io::Result<Posting>>,
) -> anyhow::Result<()> {
    let homes = paths.iter().map(|path| Home::lock(path)).collect::<anyhow::Result<Vec<_>>>()?;
    homes.iter().try_for_each(Home::check_empty)?;
    build(&homes, members, history, shop, |loader| {
        for entry in entries {
            loader.post(entry?).map_err(anyhow::Error::msg)?;
        }
        Ok(())
    })
}

pub(super) fn build(
    homes: &[Home],
    members: &Peers,
    history: History,
    shop: NewShop,
    fill: impl FnOnce(&mut Loader) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let clean = || homes.iter().try_for_each(|home| home.remove(&[STAGING, SCRATCH]));
    clean()?;
    stage(homes, members, history, shop, fill).inspect_err(|_| drop(clean()))?;
    homes.iter().try_for_each(|home| home.commit().and_then(|()| home.publish()))
}

/// Step 1.
fn stage(
    homes: &[Home],
    members: &Peers,
    history: History,
    shop: NewShop,
    fill: impl FnOnce(&mut Loader) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let Some(first) = homes.first() else { return Ok(()) };
    let scratch = first.path.join(SCRATCH);
    fs::create_dir(&scratch).map_err(|error| unusable(&first.path, error))?;
    let mut loader = Loader::new(&temporary_history(&scratch, &CancellationToken::new()));
    catch_history_failure(|| fill(&mut loader))??;
    let directories = homes.iter().map(|home| open_ledger(&home.path.join(STAGING), history));
    let (directories, seed) = (directories.collect::<anyhow::Result<Vec<_>>>()?, shop.seed(loader.finish()));
    let bootstrap = || -> anyhow::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        Ok(runtime.block_on(Replication::Raft.bootstrap(&seed, members, &directories))?)
    };
    // The caller's thread may be running a runtime.
    std::thread::scope(|scope| scope.spawn(bootstrap).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// A member's directory, locked against any other process.
pub(super) struct Home {
    path: PathBuf,
    handle: File,
}

impl Home {
    /// Creates the directory if it is missing.
    pub(super) fn lock(path: &Path) -> anyhow::Result<Self> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        let handle = created.and_then(|()| File::open(path)).map_err(|error| unusable(path, error))?;
        lock(&handle, path)?;
        Ok(Home { path: path.to_owned(), handle })
    }

    fn check_empty(&self) -> anyhow::Result<()> {
        for entry in fs::read_dir(&self.path).map_err(|error| self.failed(error))? {
            let name = entry.map_err(|error| self.failed(error))?.file_name();
            if name != "lost+found" && LEFTOVERS.iter().all(|leftover| name != *leftover) {
                let why = format!(
                    "the directory is not empty (it holds {name:?}): choose another one, or move it aside"
                );
                return Err(unusable(&self.path, why));
            }
        }
        Ok(())
    }

    /// Step 2.
    fn commit(&self) -> anyhow::Result<()> {
        let replace = || {
            let mut marker = File::create(self.path.join(NEW_MARKER))?;
            marker.write_all(MIGRATED)?;
            marker.sync_all()?;
            self.handle.sync_all()?;
            fs::rename(self.path.join(NEW_MARKER), self.path.join(MARKER))
        };
        replace().map_err(|error| self.failed(error))
    }

    /// Step 3.
    pub(super) fn publish(&self) -> anyhow::Result<()> {
        let move_up = || {
            // The commit must be durable first, even if the process that made it was killed.
            self.handle.sync_all()?;
            for entry in
                if_exists(fs::read_dir(self.path.join(STAGING)))?.into_iter().flatten().collect::<Vec<_>>()
            {
                let entry = entry?;
                fs::rename(entry.path(), self.path.join(entry.file_name()))?;
            }
            self.handle.sync_all()
        };
        move_up().map_err(|error| self.failed(error))?;
        // The storage layer would take an emptied directory for a new one.
        if !self.path.join(IDENTITY).exists() {
            return Err(corrupt(&self.path, format!("the file {IDENTITY} is missing")));
        }
        self.remove(&LEFTOVERS)?;
        self.sync()
    }

    pub(super) fn sync(&self) -> anyhow::Result<()> {
        self.handle.sync_all().map_err(|error| self.failed(error))
    }

    pub(super) fn remove(&self, names: &[&str]) -> anyhow::Result<()> {
        for path in names.iter().map(|name| self.path.join(name)) {
            let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            if_exists(removed).map_err(|error| self.failed(error))?;
        }
        Ok(())
    }

    fn failed(&self, error: io::Error) -> anyhow::Error {
        unusable(&self.path, error)
    }
}
