//! Log rotation, and log tails for error messages.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::Duration;

/// A larger log is rotated to `NAME.log.1`, replacing the previous one.
const MAX_BYTES: u64 = 64 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const TAIL_LINES: usize = 12;
const TAIL_BYTES: u64 = 8 << 10;

pub(crate) fn length(log: &Path) -> u64 {
    std::fs::metadata(log).map_or(0, |metadata| metadata.len())
}

/// The last lines after the first `skip` bytes, indented.
pub(crate) fn tail(log: &Path, skip: u64) -> String {
    match read_tail(log, skip) {
        Ok(text) if text.trim().is_empty() => "  (the log is empty)".to_owned(),
        Ok(text) => {
            let lines: Vec<&str> = text.lines().collect();
            let last = lines.iter().skip(lines.len().saturating_sub(TAIL_LINES));
            last.map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
        }
        Err(error) => format!("  (the log can't be read: {error})"),
    }
}

fn read_tail(log: &Path, skip: u64) -> io::Result<String> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    // It may have been rotated since.
    let skip = if skip > length { 0 } else { skip };
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES).max(skip)))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Rotates a log periodically until `owner` is dropped.
pub(crate) fn keep_bounded<T: Send + Sync + 'static>(log: PathBuf, owner: Weak<T>) {
    tokio::spawn(async move {
        while owner.strong_count() > 0 {
            let log = log.clone();
            let rotated = tokio::task::spawn_blocking(move || rotate(&log, MAX_BYTES));
            if let Ok(Err(error)) = rotated.await {
                tracing::warn!(%error, "can't rotate the log files");
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    });
}

/// Rotates like logrotate's `copytruncate`, so the appending writer need not reopen the file. Lines written
/// during the copy may be lost. It truncates even if the copy fails, since the databases need the disk space.
fn rotate(log: &Path, max_bytes: u64) -> io::Result<()> {
    match std::fs::metadata(log) {
        Ok(metadata) if metadata.len() > max_bytes => {
            let aside = log.with_extension("log.1");
            let copied = std::fs::copy(log, &aside);
            if copied.is_err() {
                std::fs::remove_file(&aside).ok();
            }
            OpenOptions::new().write(true).open(log)?.set_len(0)?;
            copied.map(drop)
        }
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn the_tail_is_the_last_lines() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("x.log");
        std::fs::write(&log, (1..=100).map(|n| format!("line {n}\n")).collect::<String>()).unwrap();
        let all = tail(&log, 0);
        assert!(all.starts_with("  line 89\n") && all.ends_with("  line 100"), "{all}");
        assert_eq!(tail(&log, length(&log) - 9), "  line 100");
        assert!(tail(&log, length(&log)).contains("empty"));
    }

    #[test]
    fn a_missing_log_is_reported() {
        assert!(tail(Path::new("/nonexistent/x.log"), 0).contains("can't be read"));
    }

    #[test]
    fn rotation_keeps_the_writer_working() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("x.log");
        let mut writer = OpenOptions::new().create(true).append(true).open(&log).unwrap();
        writer.write_all(b"before\n").unwrap();
        rotate(&log, 100).unwrap();
        assert_eq!(std::fs::read(&log).unwrap(), b"before\n");
        rotate(&log, 3).unwrap();
        writer.write_all(b"after\n").unwrap();
        assert_eq!(std::fs::read(directory.path().join("x.log.1")).unwrap(), b"before\n");
        assert_eq!(std::fs::read(&log).unwrap(), b"after\n");
        assert_eq!(tail(&log, 100), "  after", "it was emptied since");
    }

    #[test]
    fn a_log_is_truncated_even_if_the_copy_fails() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("x.log");
        std::fs::write(&log, "before\n").unwrap();
        std::fs::create_dir(directory.path().join("x.log.1")).unwrap();
        rotate(&log, 3).unwrap_err();
        assert_eq!(length(&log), 0);
    }
}
