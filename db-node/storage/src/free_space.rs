//! The free-space check that precedes optional work.

use std::io;
use std::path::Path;

use nix::sys::statvfs::{FsFlags, statvfs};

/// Reserved for essential writes, mainly the log. Capped at an eighth of the disk.
const RESERVE_BYTES: u64 = 128 << 20;
const RESERVE_PART: u64 = 8;
/// The log grows by a mebibyte at a time.
const FULL_BELOW_BYTES: u64 = 2 << 20;

/// The free bytes and the size of a directory's file system.
///
/// # Errors
/// The directory is not accessible.
pub fn disk_space(directory: &Path) -> io::Result<(u64, u64)> {
    let disk = statvfs(directory)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
    Ok((bytes(disk.blocks_available()), bytes(disk.blocks())))
}

/// What keeps a node from writing to this directory, if its file system shows that.
pub fn unwritable_because(directory: &Path) -> Option<&'static str> {
    let disk = statvfs(directory).ok()?;
    let is_full = disk_space(directory).is_ok_and(|(free, _)| free < FULL_BELOW_BYTES);
    if disk.flags().contains(FsFlags::ST_RDONLY) { Some("read-only") } else { is_full.then_some("full") }
}

/// Checks that the directory's file system has `bytes` free, plus a reserve for the log.
///
/// # Errors
/// `StorageFull` if it does not.
pub fn make_sure_of_room(bytes: u64, directory: &Path) -> io::Result<()> {
    let (free, all) = disk_space(directory)?;
    check_room(bytes, free, all)
}

/// As [`make_sure_of_room`], for a disk of `all` bytes.
pub fn check_room(bytes: u64, free: u64, all: u64) -> io::Result<()> {
    let reserve = RESERVE_BYTES.min(all / RESERVE_PART);
    match free.checked_sub(bytes) {
        Some(left) if left >= reserve => Ok(()),
        _ => Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!(
                "{} MiB are free, not enough to write {} MiB and reserve {} MiB for the log",
                free >> 20,
                bytes >> 20,
                reserve >> 20
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_beyond_the_free_space_is_refused() {
        let root = tempfile::tempdir().unwrap();
        make_sure_of_room(0, root.path()).unwrap();
        let refused = make_sure_of_room(u64::MAX >> 1, root.path()).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
    }
}
