//! The hidden file in which a backup is written. Its writer holds a lock on it, so an unlocked one was left by a
//! backup that was killed. `O_TMPFILE` would need no cleanup, but NFS lacks it.

use std::fs::{self, DirEntry, File};
use std::io;
use std::path::Path;

use tempfile::NamedTempFile;

const PREFIX: &str = ".agora-backup-";
const RANDOM_CHARS: usize = 6;

/// Creates one, and deletes those that were abandoned.
pub(crate) fn create(directory: &Path) -> io::Result<NamedTempFile> {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten().filter(is_partial) {
        if let Ok(file) = File::options().write(true).open(entry.path())
            && file.try_lock().is_ok()
        {
            // It may be another user's.
            let _ = fs::remove_file(entry.path());
        }
    }
    loop {
        let file = tempfile::Builder::new().prefix(PREFIX).rand_bytes(RANDOM_CHARS).tempfile_in(directory)?;
        // Another backup may delete it before it is locked. Where locks fail, none does.
        if file.as_file().lock().is_err() || file.path().try_exists()? {
            return Ok(file);
        }
    }
}

fn is_partial(entry: &DirEntry) -> bool {
    let is_random =
        |rest: &str| rest.len() == RANDOM_CHARS && rest.chars().all(|c| c.is_ascii_alphanumeric());
    entry.file_name().to_string_lossy().strip_prefix(PREFIX).is_some_and(is_random)
        && entry.file_type().is_ok_and(|kind| kind.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_files_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let running = create(directory.path()).unwrap();
        let abandoned = create(directory.path()).unwrap().into_temp_path();
        let other = directory.path().join(".agora-backup-01.bak");
        fs::write(&other, "").unwrap();
        create(directory.path()).unwrap();
        assert_eq!([running.path(), &*abandoned, &*other].map(Path::exists), [true, false, true]);
    }
}
