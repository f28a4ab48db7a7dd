//! The readers of earlier releases' file formats, which a newcomer can skip.
//!
//! Only the ledger has any. The databases' directories and the backups of every release have today's layout, and
//! differ in the cluster version by which their logs are replayed.

mod format1;
pub(super) mod format2;

use std::fs;
use std::path::Path;

use agora_group::Peers;
use agora_runtime::History;

use super::files::{corrupt, if_exists, unusable};
use super::install::{Home, IDENTITY, LEFTOVERS, MARKER, MIGRATED, build};
use crate::new_shop::NewShop;

/// Migrates the ledger in `path` to a group of this one member, if it has an earlier format. Blocks.
pub(super) fn migrate(path: &Path, member: &Peers, history: History) -> anyhow::Result<()> {
    let home = Home::lock(path)?;
    let marker = if_exists(fs::read(path.join(MARKER))).map_err(|error| unusable(path, error))?;
    let homes = std::slice::from_ref(&home);
    match marker.as_deref() {
        Some(MIGRATED) => return home.publish().and_then(|()| erase(&home, path)),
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
        _ => return home.remove(&LEFTOVERS).and_then(|()| home.remove(&[format2::NEW_STORE])),
    }
    erase(&home, path)?;
    tracing::info!(path = %path.display(), "migrated the ledger to a Raft group of one");
    Ok(())
}

/// Removes the earlier formats' files. After a crash, the next start repeats it.
fn erase(home: &Home, path: &Path) -> anyhow::Result<()> {
    home.remove(&[format2::STORE, format2::NEW_STORE])?;
    format1::erase(path).map_err(|error| unusable(path, error))?;
    home.sync()
}
