//! Reads ledger format 2: a log that was never purged, in `ledger/`.
//!
//! A transaction has one record, or two if it was approved and then voided.

use std::fs;
use std::path::Path;

use agora_ledger::{Entry, Loader};
use agora_storage::{Directory, Identity, StorageError};

use crate::ledger::files::{corrupt, if_exists, unusable};

/// The content of the file `conf`.
pub(in crate::ledger) const MARKER: &[u8] = b"agora-financial-ledger-2\n";
pub(super) const STORE: &str = "ledger";
pub(super) const NEW_STORE: &str = "ledger.new";
const PAGE_BYTES: usize = 64 << 10;

pub(in crate::ledger) fn identity() -> Identity {
    Identity { cluster: "any".into(), node: "financial".into(), database: "ledger".into() }
}

/// Copies all transactions of the ledger in `path`.
pub(super) fn copy_to(path: &Path, loader: &mut Loader) -> anyhow::Result<()> {
    let store = path.join(STORE);
    if_exists(fs::rename(path.join(NEW_STORE), &store)).map_err(|error| unusable(path, error))?;
    // The storage layer would take a missing or emptied directory for a new one.
    if !store.join("identity").exists() {
        return Err(corrupt(path, format!("the file {STORE}/identity is missing")));
    }
    // Replaces the storage layer's advice, which assumes that there are replicas.
    let failed = |error| match error {
        StorageError::Damaged { what, .. } => corrupt(path, what),
        StorageError::Database { source, .. } => corrupt(path, format!("its state can't be read ({source})")),
        error => unusable(path, error),
    };
    let log = Directory::open(&store, &identity()).map_err(failed)?.log();
    let (mut done, last) = (0, log.last().unwrap_or(0));
    if high_water(&store).is_some_and(|durable| durable > last) {
        return Err(corrupt(path, format!("its log has lost the records after position {last}")));
    }
    while done < last {
        let page = log.read(done + 1..=last, PAGE_BYTES).map_err(failed)?;
        if page.first().is_none_or(|(position, _)| *position != done + 1) {
            return Err(corrupt(path, format!("log position {} is missing", done + 1)));
        }
        for (position, record) in page {
            let added = Entry::decode(&record).and_then(|entry| loader.add(entry));
            added.map_err(|why| corrupt(path, format!("log position {position}: {why}")))?;
            done = position;
        }
    }
    Ok(())
}

/// A lower bound of the last durable position, which exposes a zeroed tail or a stale segment.
fn high_water(store: &Path) -> Option<u64> {
    let bytes = fs::read(store.join("high-water")).ok()?;
    let (position, complement) = bytes.split_first_chunk()?;
    let position = u32::from_be_bytes(*position);
    (position == !u32::from_be_bytes(*complement.first_chunk()?)).then_some(position.into())
}
