//! What mishaps do to a node's directory. All functions block.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The extensions of a node's own directory while it is set aside, and of its old copy.
const OWN: &str = "own";
const OLD: &str = "old";
const DELETE_TRIES: usize = 10;

pub(super) fn set_aside(directory: &Path) -> io::Result<()> {
    fs::rename(directory, directory.with_extension(OWN))
}

pub(super) fn keep_own(directory: &Path) -> io::Result<()> {
    copy(directory, &directory.with_extension(OWN))
}

pub(super) fn put_back_own(directory: &Path) -> io::Result<()> {
    delete(directory)?;
    fs::rename(directory.with_extension(OWN), directory)
}

pub(super) fn keep_copy(directory: &Path) -> io::Result<()> {
    copy(directory, &directory.with_extension(OLD))
}

pub(super) fn put_back_copy(directory: &Path) -> io::Result<()> {
    fs::rename(directory.with_extension(OLD), directory)
}

/// Tries again if a running node creates a file meanwhile.
pub(super) fn delete(directory: &Path) -> io::Result<()> {
    (1..DELETE_TRIES)
        .fold(fs::remove_dir_all(directory), |done, _| done.or_else(|_| fs::remove_dir_all(directory)))
}

/// Deletes what `replace-node` or `remove-node` has set aside, which would fill the disk in a long run.
pub(super) fn delete_replaced(directory: &Path) -> io::Result<()> {
    ["replaced-1", "removed-1"].iter().try_for_each(|it| delete_if_present(&directory.with_extension(it)))
}

/// Deletes the records of earlier repairs, since a node gives up after three in a day.
pub(super) fn forget_repairs(directory: &Path) -> io::Result<()> {
    delete_if_present(&directory.join("repairs"))
}

fn delete_if_present(directory: &Path) -> io::Result<()> {
    if directory.exists() { delete(directory) } else { Ok(()) }
}

/// The files that hold rows of history. Keyspace 0 is the store's own catalog.
pub(super) fn history_tables(directory: &Path) -> Vec<PathBuf> {
    let list = |path: PathBuf| entries(&path).unwrap_or_default();
    let keyspaces = list(directory.into()).into_iter().flat_map(|store| list(store.join("keyspaces")));
    keyspaces.filter(|path| !path.ends_with("0")).flat_map(|path| list(path.join("tables"))).collect()
}

/// Flips one bit in every table, because any single one may be obsolete already. Fails if it has flipped none.
pub(super) fn flip_bits(directory: &Path, pick: u32) -> io::Result<()> {
    let flipped = history_tables(directory).iter().filter(|table| flip_bit(table, pick).is_ok()).count();
    if flipped > 0 { Ok(()) } else { Err(io::Error::other("it has no history table to corrupt")) }
}

/// Keeps a node from loading its data. The first 128 bytes of the identity file are all under its checksum.
pub(super) fn flip_identity(directory: &Path, pick: u32) -> io::Result<()> {
    flip_bit(&directory.join("identity"), pick % (128 * 8))
}

fn flip_bit(path: &Path, pick: u32) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let offset = u64::from(pick / 8).checked_rem(file.metadata()?.len()).ok_or(ErrorKind::UnexpectedEof)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&[byte[0] ^ (1 << (pick % 8))], offset)
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_file() {
        return fs::copy(from, to).map(drop);
    }
    fs::create_dir(to)?;
    entries(from)?.iter().try_for_each(|path| copy(path, &to.join(path.file_name().unwrap_or_default())))
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_bit_flips_and_a_mishap_that_finds_nothing_fails() {
        let node = tempfile::tempdir().unwrap();
        let tables = node.path().join("history-1/keyspaces/1/tables");
        assert!(flip_bits(node.path(), 43).is_err() && delete(&tables).is_err());
        fs::create_dir_all(&tables).unwrap();
        fs::write(tables.join("7"), [0; 4]).unwrap();
        flip_bits(node.path(), 43).unwrap();
        assert_eq!(fs::read(tables.join("7")).unwrap(), [0, 8, 0, 0]);
    }
}
