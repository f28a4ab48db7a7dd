//! A directory of backups that are named by their time. The oldest go when there are too many, or the volume is full.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::Context;

use crate::archive::Archive;

/// Has `write` create a new backup in `directory`, and keeps `keep` in all. Returns its path, and what `write` did.
///
/// # Errors
/// `write` fails, also for lack of space once only the newest intact backup is left.
pub async fn rotate<T>(
    directory: &Path,
    keep: usize,
    write: impl AsyncFn(&Path) -> anyhow::Result<T>,
) -> anyhow::Result<(PathBuf, T)> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.with_context(|| format!("can't create the directory {}", directory.display()))?;
    loop {
        let (mut older, path) = (list(directory)?, directory.join(name(SystemTime::now())));
        if older.contains(&path) {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        }
        match write(&path).await {
            Ok(written) => {
                // The new one is not listed, so it stays even if the clock went back.
                older.iter().rev().skip(keep.saturating_sub(1)).try_for_each(|path| remove(path))?;
                return Ok((path, written));
            }
            Err(error) if is_full(&error) => {
                let expendable = tokio::task::spawn_blocking(move || {
                    older.remove(older.iter().rposition(|path| Archive::open(path).is_ok())?);
                    older.into_iter().next()
                });
                let Some(oldest) = expendable.await? else {
                    return Err(error.context("there is no room for a backup beside the last intact one"));
                };
                tracing::warn!("the volume is full, so {} is deleted early", oldest.display());
                remove(&oldest)?;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Without colons, which some file systems and `scp` take amiss.
fn name(at: SystemTime) -> String {
    format!("agora-{}.bak", humantime::format_rfc3339_seconds(at).to_string().replace(['-', ':'], ""))
}

/// Oldest first.
fn list(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let shape = |name: &str| name.replace(|c: char| c.is_ascii_digit(), "0");
    let own = shape(&name(SystemTime::UNIX_EPOCH));
    let entries = fs::read_dir(directory).with_context(|| format!("can't read {}", directory.display()))?;
    let entries = entries.flatten().filter(|entry| shape(&entry.file_name().to_string_lossy()) == own);
    let files = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
    let mut paths = Vec::from_iter(files.map(|entry| entry.path()));
    paths.sort();
    Ok(paths)
}

fn remove(path: &Path) -> anyhow::Result<()> {
    match fs::remove_file(path) {
        // Another backup may be pruning too.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("can't delete the old backup {}", path.display())),
    }
}

fn is_full(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref().map(io::Error::kind);
    matches!(kind, Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::Writer;

    const OTHERS: [&str; 3] = ["agora-1.bak", "agora-20200101T000000Z.bak.gpg", "shop.bak"];

    fn intact(path: &Path) {
        Writer::new(fs::File::create(path).unwrap()).unwrap().finish().unwrap();
    }

    /// Backups of these years, of which the negative ones are corrupt, after a run on a volume with room for so many.
    async fn years_left(years: &[i32], keep: usize, room: usize) -> (bool, Vec<i32>) {
        let directory = tempfile::tempdir().unwrap();
        let at = |year: i32| directory.path().join(format!("agora-{}0101T000000Z.bak", year.abs()));
        OTHERS.iter().for_each(|name| intact(&directory.path().join(name)));
        for year in years {
            if *year > 0 { intact(&at(*year)) } else { fs::write(at(*year), "torn").unwrap() }
        }
        let write = async |path: &Path| {
            if list(directory.path())?.len() >= room {
                return Err(io::Error::from(ErrorKind::StorageFull)).context("can't write");
            }
            intact(path);
            Ok(())
        };
        let written = rotate(directory.path(), keep, write).await.is_ok_and(|(path, ())| path.exists());
        assert!(OTHERS.iter().all(|name| directory.path().join(name).exists()));
        (written, years.iter().copied().filter(|year| at(*year).exists()).collect())
    }

    #[tokio::test]
    async fn the_newest_are_kept_and_the_new_one_is_among_them() {
        assert_eq!(years_left(&[2001, 2002, 2003], 3, 9).await, (true, vec![2002, 2003]));
        assert_eq!(years_left(&[2001], 3, 9).await, (true, vec![2001]));
        assert_eq!(years_left(&[2001, 9001], 1, 9).await, (true, vec![]));
    }

    #[tokio::test]
    async fn a_full_volume_loses_the_oldest_but_never_the_last_intact_one() {
        assert_eq!(years_left(&[2001, 2002, 2003], 9, 2).await, (true, vec![2003]));
        assert_eq!(years_left(&[2001, 2002, -2003], 9, 1).await, (false, vec![2002]));
        assert_eq!(years_left(&[2001], 1, 1).await, (false, vec![2001]));
    }
}
