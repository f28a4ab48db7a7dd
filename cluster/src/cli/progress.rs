//! Shows on standard error that a long command is working.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use agora_admin::out;
use agora_backup::Archive;
use indicatif::ProgressBar;

/// Also how long a command may take before anything is shown.
const TICK: Duration = Duration::from_millis(500);
/// Without a terminal, progress is a line at this interval.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// Runs `work`, which must not block, and keeps showing `message`.
pub async fn show<T>(message: impl Fn() -> String, work: impl Future<Output = T>) -> T {
    let (spinner, started, mut logged) = (ProgressBar::new_spinner(), Instant::now(), Instant::now());
    let mut work = std::pin::pin!(work);
    loop {
        if let Ok(done) = tokio::time::timeout(TICK, &mut work).await {
            spinner.finish_and_clear();
            return done;
        }
        let message = format!("{} ({} s)", message(), started.elapsed().as_secs());
        if spinner.is_hidden() && logged.elapsed() >= LOG_EVERY {
            out::note(&message);
            logged = Instant::now();
        }
        spinner.set_message(message);
        spinner.tick();
    }
}

/// The message for work on an archive.
pub fn of_archive(doing: &'static str, archive: &Archive) -> impl Fn() -> String + use<> {
    let progress = archive.progress();
    move || {
        let (read, size) = progress();
        format!("{doing}: loaded {} of {}", out::bytes(read), out::bytes(size))
    }
}

/// The disk space below a directory that is being filled.
pub fn written(directory: &Path) -> String {
    format!("{} on disk", out::bytes(disk_bytes(directory)))
}

fn disk_bytes(directory: &Path) -> u64 {
    let bytes = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_bytes(&entry.path()),
        Ok(found) => found.blocks() * 512,
        Err(_) => 0,
    };
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(bytes).sum()
}
