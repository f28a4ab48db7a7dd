//! What the faults of a story do to files. All functions block.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, symlink};
use std::path::{Path, PathBuf};

use super::story::Fault;

/// This process has nothing mapped at address 0, so a read fails with EIO.
const UNREADABLE: &str = "/proc/self/mem";

/// Applies a fault that changes the bytes of one directory. Without a fitting file, nothing happens.
pub(super) fn hurt(directory: &Path, fault: Fault) -> io::Result<()> {
    let mut all = files(directory);
    all.retain(|file| {
        !file.starts_with(directory.join("repairs")) && fs::read(file).is_ok_and(|it| !it.is_empty())
    });
    let file = match fault {
        Fault::Marked if !all.is_empty() => {
            return fs::write(directory.join("damaged"), "a checksum failed once");
        }
        Fault::FlippedBit(pick) | Fault::LastingEio(pick) => {
            all.get(pick as usize % all.len().max(1)).cloned()
        }
        _ => wal(directory).pop(),
    };
    let Some(path) = file else { return Ok(()) };
    let (bytes, file) = (fs::read(&path)?, File::options().write(true).open(&path)?);
    // A WAL is filled with zeros in advance.
    let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    match fault {
        Fault::FlippedBit(pick) => {
            let at = (pick >> 8) as usize % end.max(1);
            file.write_all_at(&[bytes[at] ^ (1 << (pick % 8))], at as u64)
        }
        Fault::LastingEio(_) => fs::remove_file(&path).and_then(|()| symlink(UNREADABLE, &path)),
        Fault::ZeroedTail(length) => {
            let from = end.saturating_sub(length as usize);
            file.write_all_at(&vec![0; end - from], from as u64)
        }
        Fault::CutTail(length) => file.set_len(end.saturating_sub(length as usize) as u64),
        _ => Ok(()),
    }
}

/// The files with the WAL's entries, oldest first.
pub(super) fn wal(directory: &Path) -> Vec<PathBuf> {
    let has_entries = |file: &PathBuf| file.ends_with("db") || file.extension().is_some_and(|it| it == "log");
    files(&directory.join("log")).into_iter().filter(has_entries).collect()
}

/// The regular files below a path, in order.
pub(super) fn files(path: &Path) -> Vec<PathBuf> {
    match path.symlink_metadata() {
        Ok(found) if found.is_file() => vec![path.into()],
        _ => entries(path).iter().flat_map(|entry| files(entry)).collect(),
    }
}

/// None if the path is no directory.
pub(super) fn entries(directory: &Path) -> Vec<PathBuf> {
    let mut paths =
        Vec::from_iter(fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path()));
    paths.sort();
    paths
}

/// Adds what is at `from` to `to`. An unreadable file stays so.
pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_symlink() {
        return symlink(UNREADABLE, to);
    } else if from.is_file() {
        return fs::copy(from, to).map(drop);
    }
    fs::create_dir_all(to)?;
    entries(from).iter().try_for_each(|path| copy(path, &to.join(path.file_name().unwrap_or_default())))
}

pub(super) fn delete(directory: &Path) -> io::Result<()> {
    if directory.exists() { fs::remove_dir_all(directory) } else { Ok(()) }
}
