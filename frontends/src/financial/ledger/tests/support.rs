//! Ledgers and directory images for tests.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use super::*;

/// File contents by relative path.
pub(super) type Image = BTreeMap<PathBuf, Vec<u8>>;

pub(super) fn files(root: &Path) -> Image {
    let (mut image, mut pending) = (Image::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            image.insert(path.strip_prefix(root).unwrap().into(), fs::read(&path).unwrap());
        }
    }
    image
}

pub(super) fn materialize(image: &Image) -> TempDir {
    // Hundreds of opens would spend their time in fsync.
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    for (name, bytes) in image {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    directory
}

/// The length without zero padding.
pub(super) fn used(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// `t-N` is approved for N cents; then `late` and `t-1` are voided.
pub(super) fn filled(path: &Path, payments: u64) -> Ledger {
    let mut ledger = Ledger::open(path, ALL).unwrap();
    for n in 1..=payments {
        ledger.authorize(&payment(&format!("t-{n}"), n)).unwrap();
    }
    for id in ["late", "t-1"] {
        ledger.void(id).unwrap();
        ledger.sync().unwrap();
    }
    ledger
}

pub(super) fn body(snapshot: Snapshot) -> Vec<u8> {
    dump::chunks(snapshot).flat_map(Result::unwrap).collect()
}

pub(super) fn entries(snapshot: Snapshot) -> Vec<Entry> {
    dump::read(&body(snapshot)[..]).map(Result::unwrap).collect()
}

pub(super) fn reopen(path: &Path) -> Result<Vec<Entry>, String> {
    Ledger::open(path, NONE).map(|ledger| entries(ledger.snapshot())).map_err(|error| error.to_string())
}
