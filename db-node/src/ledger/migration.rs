//! Turns a ledger of format 1 or 2, or a snapshot, into the data directory of a member.
//!
//! 1. Build and sync a node's directory in `node.new/`.
//! 2. Replace the file `conf` atomically, which is the commit point.
//! 3. Move the node's files up, and erase the old ones.
//!
//! After a crash, the next start begins anew if step 2 was not reached, and repeats step 3 if it was.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use agora_group::internal::{Peers, Replication};
use agora_group::{catch_history_failure, temporary_history};
use agora_ledger::{Loader, Posting};
use agora_process::internal::History;
use tokio_util::sync::CancellationToken;

use super::files::{corrupt, if_exists, lock, unusable};
use super::{format1, format2};
use crate::data::open_ledger;
use crate::new_shop::NewShop;

/// Format 1 has sled's settings in this file, and format 2 its name. Both releases reject the new content, so it stays
/// to fence them off.
const MARKER: &str = "conf";
const NEW_MARKER: &str = "conf.new";
const MIGRATED: &[u8] = b"agora-financial-ledger-3\n";
const STAGING: &str = "node.new";
/// Holds the transactions until they are all read.
const SCRATCH: &str = "node.tmp";
const IDENTITY: &str = "identity";
const LEFTOVERS: [&str; 4] = [STAGING, SCRATCH, NEW_MARKER, format2::NEW_STORE];

/// Migrates the ledger in `path` to a group of this one member, if it has an earlier format. Blocks.
pub(super) fn migrate(path: &Path, member: &Peers, history: History) -> anyhow::Result<()> {
    let home = Home::lock(path)?;
    let marker = if_exists(fs::read(path.join(MARKER))).map_err(|error| unusable(path, error))?;
    let homes = std::slice::from_ref(&home);
    match marker.as_deref() {
        Some(MIGRATED) => return home.publish(),
        _ if path.join(IDENTITY).exists() => return Ok(()),
        Some(format2::MARKER) => {
            build(homes, member, history, NewShop::UNNAMED, |loader| format2::copy_to(path, loader))?
        }
        _ if path.join(format2::STORE).exists() => {
            return Err(corrupt(
                path,
                format!("the file {MARKER} is missing, altered or from a later release"),
            ));
        }
        _ if format1::is_in(path) => {
            let source = format1::Source::lock(path)?;
            build(homes, member, history, NewShop::UNNAMED, |loader| source.copy_to(loader))?;
        }
        _ => return home.remove(&LEFTOVERS),
    }
    tracing::info!(path = %path.display(), "migrated the ledger to a Raft group of one");
    Ok(())
}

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

fn build(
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

/// A member's directory, locked against other migrations and against release 97b8a18.
struct Home {
    path: PathBuf,
    handle: File,
}

impl Home {
    /// Creates the directory if it is missing.
    fn lock(path: &Path) -> anyhow::Result<Self> {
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
    fn publish(&self) -> anyhow::Result<()> {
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
        self.remove(&[format2::STORE])?;
        format1::erase(&self.path).and_then(|()| self.handle.sync_all()).map_err(|error| self.failed(error))
    }

    fn remove(&self, names: &[&str]) -> anyhow::Result<()> {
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
