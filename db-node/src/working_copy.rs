//! Copies a stopped node's data directory. Opening one replays and tidies it, so recovery opens only a copy.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::Path;

use agora_storage::StorageError;
use anyhow::{Context, bail, ensure};

/// The file that a running node keeps locked.
const LOCK: &str = "lock";
const SKIPPED: [&str; 2] = ["lost+found", "scratch"];
/// Deeper than any data directory. It ends cycles of symlinks.
const DEPTH_MAX: usize = 8;

/// Only reads `source`, which may be on a read-only file system. Blocks.
pub(crate) fn create(source: &Path, copy: &Path) -> anyhow::Result<()> {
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
