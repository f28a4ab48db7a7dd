//! A large file, which gives its room back bit by bit once it was removed and nobody reads it any more.
//!
//! To free hundreds of megabytes at once keeps the file system, and a disk that is told of free blocks, busy for a tenth of a second,
//! and the log's syncs wait behind that.

use std::fs::File;
use std::ops::Deref;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

const STEP_BYTES: u64 = 1 << 20;
/// After a step the disk is left to others for so many times as long as the step took: all members that share it purge their logs at
/// the same time. But never for longer than `PAUSE_MAX`.
const PAUSE_TIMES: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// A file that is open for writing. If it has no name any more when this is dropped, a thread of its own frees it in steps.
#[derive(Debug)]
pub struct LargeFile(pub File);

impl LargeFile {
    /// Has what was written go to the disk, and waits for that.
    ///
    /// # Errors
    /// The disk failed.
    pub fn sync(&self) -> std::io::Result<()> {
        crate::sync::sync_data(self)
    }
}

impl Deref for LargeFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl Drop for LargeFile {
    fn drop(&mut self) {
        if goes_in_steps(self)
            && let Ok(file) = self.try_clone()
        {
            in_the_background(move || drop(shrink(&file)));
        }
    }
}

/// Drops files, and has them freed one after the other: side by side they would keep the disk as busy as if they went at once.
pub(crate) fn drop_in_turn(files: Vec<LargeFile>) {
    let large: Vec<_> = files.into_iter().filter(|file| goes_in_steps(file)).collect();
    if !large.is_empty() {
        // Each is small when it is dropped.
        in_the_background(move || large.into_iter().for_each(|file| drop(shrink(&file))));
    }
}

fn in_the_background(free: impl FnOnce() + Send + 'static) {
    // Who drops a file may hold a lock. If the system has no thread to give, it goes at once.
    let _ = std::thread::Builder::new().name("file-remover".into()).spawn(free);
}

fn goes_in_steps(file: &File) -> bool {
    // However long it is, it may take next to no room.
    steps(file) > 1 && file.metadata().is_ok_and(|metadata| metadata.blocks() * 512 > STEP_BYTES)
}

/// In how many steps a file is to go: in none while it has a name.
fn steps(file: &File) -> u64 {
    let removed = file.metadata().ok().filter(|metadata| metadata.nlink() == 0);
    removed.map_or(0, |metadata| metadata.len() / STEP_BYTES)
}

fn shrink(file: &File) -> std::io::Result<()> {
    for step in (1..steps(file)).rev() {
        let begun = Instant::now();
        file.set_len(step * STEP_BYTES)?;
        std::thread::sleep((PAUSE_TIMES * begun.elapsed()).min(PAUSE_MAX));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_file_without_any_name_shrinks() {
        let root = tempfile::tempdir().unwrap();
        let (path, backup) = (root.path().join("file"), root.path().join("backup"));
        let file = File::create(&path).unwrap();
        file.set_len(3 * STEP_BYTES).unwrap();
        fs::hard_link(&path, &backup).unwrap();
        let left_without = |name| {
            fs::remove_file(name).unwrap();
            shrink(&file).unwrap();
            file.metadata().unwrap().len()
        };
        assert_eq!([&path, &backup].map(left_without), [3 * STEP_BYTES, STEP_BYTES]);
    }
}
