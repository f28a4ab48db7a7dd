//! Migration of the ledger's earlier formats, with directory images as its input.

mod bounds;
mod corruption;
mod migration;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use agora_group::Replica;
use agora_ledger::{Entry, State, snapshot};
use agora_runtime::History;
use agora_storage::{Directory, LogBatch};
use tempfile::TempDir;

use super::migrate::format2;
use crate::args::Kind;
use crate::{data, member};

/// File contents by relative path.
type Image = BTreeMap<PathBuf, Vec<u8>>;

fn files(root: &Path) -> Image {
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

fn materialize(image: &Image) -> TempDir {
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
fn used(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// A format 2 ledger in which `t-N` is approved for N cents, and then `late` and `t-1` are voided. While the directory
/// is open, its files are what kill -9 would leave.
fn format2_ledger(path: &Path, payments: u64) -> Directory {
    let directory = Directory::open(path.join("ledger"), &format2::identity()).unwrap();
    let approved = |n| Entry::new(format!("t-{n}"), n, State::Approved, Some(format!("auth-{n}")));
    let voided = Entry::new("t-1".into(), 1, State::Voided, Some("auth-1".into()));
    for entry in (1..=payments).map(approved).chain([Entry::voided_unseen("late".into()), voided]) {
        append(&directory, &entry);
    }
    directory.log().sync().unwrap();
    directory.log().vouch();
    let last = directory.log().last().unwrap() as u32;
    fs::write(path.join("ledger/high-water"), [last, !last].map(u32::to_be_bytes).as_flattened()).unwrap();
    fs::write(path.join("conf"), format2::MARKER).unwrap();
    directory
}

fn append(directory: &Directory, entry: &Entry) {
    let append = vec![(directory.log().last().unwrap_or(0) + 1, entry.encode())];
    directory.log().write(LogBatch { append, ..LogBatch::default() }).unwrap();
}

/// Migrates if necessary, and returns the member's state.
fn migrated(path: &Path) -> Result<Replica, String> {
    let member = [(0, ("financial".to_owned(), ([127, 0, 0, 1], 8000).into()))].into();
    let history = History::default();
    let directory =
        super::migrate::migrate(path, &member, history).and_then(|()| data::open_ledger(path, history));
    let directory = directory.map_err(|error| error.to_string())?;
    Ok(Replica::open(member::machine(Kind::Financial), directory.state()).unwrap())
}

fn body(replica: &Replica) -> Vec<u8> {
    snapshot::chunks(replica.snapshot().1.records()).flat_map(Result::unwrap).collect()
}

fn reopen(path: &Path) -> Result<Vec<Entry>, String> {
    Ok(snapshot::read(&body(&migrated(path)?)[..]).map(Result::unwrap).collect())
}
