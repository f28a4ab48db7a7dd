//! A directory's position, and the other copies of its data that lie in it or beside it.
//!
//! The position has a file of its own, so that it can be read when the stores can't. While the node runs, the file lags
//! and is not synced, so it shows only the least that the directory holds. A node that stops marks it as complete, and
//! durably takes that back when it starts.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use agora_proto::repair::{DataCopy, Position};
use prost::Message;

use crate::error::{StorageError, again};
use crate::names::{LOCK, POSITION, REPAIRS, SCRATCH, is_hint};
use crate::repairs::{MOVING, Repair, data, entries};
use crate::sync::{sync_data, sync_directory};
use crate::uncached;

const POSITION_BYTES_MAX: usize = 16 << 10;
/// Further copies of one member are not looked at.
const COPIES_MAX: usize = 64;
/// Deeper than any data directory. It ends cycles of symlinks.
const DEPTH_MAX: usize = 8;

pub(crate) fn write_position(directory: &Path, position: &Position) -> io::Result<File> {
    let bytes = position.encode_length_delimited_to_vec();
    let file = File::options().write(true).create(true).truncate(false).open(directory.join(POSITION))?;
    file.write_all_at(&[&bytes[..], &crc32fast::hash(&bytes).to_be_bytes()].concat(), 0)?;
    Ok(file)
}

pub(crate) fn replace_position(directory: &Path, position: &Position) -> Result<(), StorageError> {
    if write_position(directory, position).and_then(|file| sync_data(&file)).is_ok() {
        return Ok(());
    }
    // A directory opens without the file, so a bad or full disk need not stop the node here.
    match fs::remove_file(directory.join(POSITION)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StorageError::io(directory, "replace the position")(error))
        }
        _ => sync_directory(directory),
    }
}

/// `None` if the file is missing or corrupt. Blocks.
pub fn position_of(directory: &Path) -> Option<Position> {
    let places = [directory.into(), directory.join(REPAIRS).join(MOVING)];
    let file = places.iter().find_map(|place: &PathBuf| File::open(place.join(POSITION)).ok())?;
    let mut bytes = [0; POSITION_BYTES_MAX];
    again(|| file.read_at(&mut bytes, 0)).ok()?;
    let mut rest = &bytes[..];
    let position = Position::decode_length_delimited(&mut rest).ok()?;
    let checksum = crc32fast::hash(&bytes[..bytes.len() - rest.len()]);
    rest.starts_with(&checksum.to_be_bytes()).then_some(position)
}

/// A member's directory, those beside it that are named like `DIRECTORY.lost`, and what repairs have set aside in any of
/// them, as far as they hold data. Blocks.
pub fn copies_of(directory: &Path) -> Vec<DataCopy> {
    let target =
        directory.read_link().map_or_else(|_| directory.to_owned(), |to| directory.with_file_name(to));
    let prefix = format!("{}.", target.file_name().unwrap_or_default().display());
    let mut beside = entries(&target.with_file_name(".")).unwrap_or_default();
    beside.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&prefix)));
    beside.sort();
    let beside = beside.iter().map(|path| target.with_file_name(path.file_name().unwrap_or_default()));
    let all = [directory.to_owned()].into_iter().chain(beside).flat_map(|path| {
        let set_aside = Repair::all(&path).unwrap_or_default().into_iter().map(|repair| repair.path);
        [path].into_iter().chain(set_aside)
    });
    let has_data = |path: &Path| data(path).is_ok_and(|entries| !entries.is_empty());
    let all =
        all.filter(|path| has_data(path) || has_data(&path.join(REPAIRS).join(MOVING))).take(COPIES_MAX);
    all.map(|path| DataCopy {
        is_in_use: path == directory,
        position: position_of(&path),
        path: path.display().to_string(),
    })
    .collect()
}

/// Copies a stopped node's data, also what a repair has half moved. Opening a directory replays and tidies it, so a
/// recovery opens only a copy. It only reads `source`, which may be on a read-only file system. Blocks.
///
/// # Errors
/// The node runs, or I/O failed.
pub fn copy_data(source: &Path, copy: &Path) -> Result<(), StorageError> {
    let failed = StorageError::io(source, "copy the data");
    let lock = match File::open(source.join(LOCK)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        opened => Some(opened.map_err(&failed)?),
    };
    match lock.as_ref().map_or(Ok(()), File::try_lock_shared) {
        Err(TryLockError::WouldBlock) => return Err(StorageError::InUse { directory: source.to_owned() }),
        locked => locked.map_err(|error| failed(error.into()))?,
    }
    fs::create_dir_all(copy).map_err(&failed)?;
    let all = [data(source).map_err(&failed)?, data(&source.join(REPAIRS).join(MOVING)).unwrap_or_default()]
        .concat();
    all.iter()
        .filter(|path| !path.ends_with(SCRATCH))
        .try_for_each(|path| copy_into(path, copy, 0))
        .map_err(failed)
}

fn copy_into(from: &Path, parent: &Path, depth: usize) -> io::Result<()> {
    let (name, named) = (from.file_name().unwrap_or_default(), |error: io::Error| {
        io::Error::other(format!("{}: {error}", from.display()))
    });
    let (to, metadata) = (parent.join(name), from.metadata().map_err(named)?);
    if depth > DEPTH_MAX {
        Err(named(io::Error::other("it is nested too deeply")))
    } else if metadata.is_dir() {
        fs::create_dir(&to)?;
        entries(from).map_err(named)?.iter().try_for_each(|path| copy_into(path, &to, depth + 1))
    } else if metadata.is_file() {
        // Not `fs::copy`, which would keep a read-only mode, and not try again.
        let copied = uncached::copy(from, &mut File::create(to)?, &mut || true);
        if is_hint(name) { Ok(()) } else { copied.map_err(named) }
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_with_any_flipped_bit_or_cut_is_unknown() {
        let root = tempfile::tempdir().unwrap();
        let position = Position { shop: 7, generation: 1 << 40, member: Some(0), ..Position::default() };
        write_position(root.path(), &position).unwrap();
        let (path, good) = (root.path().join(POSITION), fs::read(root.path().join(POSITION)).unwrap());
        assert_eq!(position_of(root.path()), Some(position));
        for bit in 0..8 * good.len() {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            for bytes in [&bad[..], &good[..bit / 8]] {
                fs::write(&path, bytes).unwrap();
                assert_eq!(position_of(root.path()), None, "bit {bit}");
            }
        }
    }

    #[test]
    fn copies_are_found_in_use_half_moved_set_aside_and_beside() {
        let root = tempfile::tempdir().unwrap();
        let places = ["n/repairs/moving", "n/repairs/5", "n.lost", "n.lost/repairs/6", "n-2"];
        for (generation, place) in (1..).zip(places.map(|it| root.path().join(it))) {
            fs::create_dir_all(&place).unwrap();
            write_position(&place, &Position { generation, ..Position::default() }).unwrap();
        }
        fs::create_dir(root.path().join("n.empty")).unwrap();
        let found = copies_of(&root.path().join("n"))
            .into_iter()
            .map(|it| (it.is_in_use, it.position.unwrap().generation));
        assert_eq!(Vec::from_iter(found), [(true, 1), (false, 2), (false, 3), (false, 4)]);
    }
}
