//! Reads that reach the disk, since a cache would hide corruption until the next reboot.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use crate::error::again;

const STEP_BYTES: u64 = 1 << 20;

/// Called between the steps of long work. It may sleep to throttle the work, or return false to cancel it.
pub(crate) type Pace<'a> = &'a mut dyn FnMut() -> bool;

/// Fails if the work is cancelled.
pub(crate) fn step(pace: Pace<'_>) -> io::Result<()> {
    if pace() { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
}

/// Drops a file's clean pages from the page cache, on a best-effort basis.
pub(crate) fn evict(file: &File) {
    #[cfg(target_os = "linux")]
    let _ = nix::fcntl::posix_fadvise(file, 0, 0, nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}

/// Tries each read [`again`].
pub(crate) struct Insistent<'a>(pub &'a File);

impl Read for Insistent<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        again(|| self.0.read(buffer))
    }
}

/// Copies a whole file from the disk.
pub(crate) fn copy(path: &Path, to: &mut dyn Write, pace: Pace<'_>) -> io::Result<()> {
    let file = File::open(path)?;
    evict(&file);
    while io::copy(&mut Insistent(&file).take(STEP_BYTES), to)? > 0 {
        step(pace)?;
    }
    Ok(())
}

pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    copy(path, &mut bytes, &mut || true).map(|()| bytes)
}
