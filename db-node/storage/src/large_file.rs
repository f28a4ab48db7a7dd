//! Incremental deletion of large files.
//!
//! Freeing hundreds of megabytes at once occupies the file system, and a disk that receives discards, for
//! about 100 ms. WAL syncs would wait behind that.

use std::fs::File;
use std::ops::Deref;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

const STEP_BYTES: u64 = 1 << 20;
/// After each step, pause for this multiple of its duration, up to `PAUSE_MAX`. Members that share a disk all
/// purge their logs at the same time.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// A writable file. If it is unlinked when dropped, a background thread truncates it in steps.
#[derive(Debug)]
pub struct LargeFile(pub File);

impl LargeFile {
    /// Calls fdatasync.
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
        if needs_shrinking(self)
            && let Ok(file) = self.try_clone()
        {
            in_the_background(move || drop(shrink(&file)));
        }
    }
}

/// Frees files one at a time. Truncating them in parallel would load the disk as much as deleting them at
/// once.
pub(crate) fn free_sequentially(files: Vec<LargeFile>) {
    let large: Vec<_> = files.into_iter().filter(|file| needs_shrinking(file)).collect();
    if !large.is_empty() {
        // Each is small by the time it is dropped, so it spawns no further thread.
        in_the_background(move || large.into_iter().for_each(|file| drop(shrink(&file))));
    }
}

fn in_the_background(free: impl FnOnce() + Send + 'static) {
    // The caller may hold a lock. If no thread can be spawned, the file is freed at once.
    let _ = std::thread::Builder::new().name("file-remover".into()).spawn(free);
}

fn needs_shrinking(file: &File) -> bool {
    // The file may be sparse.
    steps(file) > 1 && file.metadata().is_ok_and(|metadata| metadata.blocks() * 512 > STEP_BYTES)
}

/// The number of truncation steps: 0 while the file is still linked.
fn steps(file: &File) -> u64 {
    let removed = file.metadata().ok().filter(|metadata| metadata.nlink() == 0);
    removed.map_or(0, |metadata| metadata.len() / STEP_BYTES)
}

fn shrink(file: &File) -> std::io::Result<()> {
    for step in (1..steps(file)).rev() {
        let started = Instant::now();
        file.set_len(step * STEP_BYTES)?;
        std::thread::sleep((PAUSE_FACTOR * started.elapsed()).min(PAUSE_MAX));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_an_unlinked_file_shrinks() {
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
