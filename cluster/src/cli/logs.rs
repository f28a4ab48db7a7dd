//! `logs`: prints and follows the log files that a launcher keeps.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use agora_admin::{Alias, Checksums};
use agora_clients::cli::reader_gone;
use anyhow::{Context, ensure};
use clap::Args;

use crate::cli::status::{Source, fetch};
use crate::cli::target::DataArgs;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Of each file, at most this much of the end is read at a time.
const READ_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Args)]
pub struct LogsArgs {
    /// A process, or its current role, like `product-leader` [default: all, merged by time]
    name: Option<String>,
    /// Keep printing new lines.
    #[arg(long, short)]
    follow: bool,
    /// How many lines of each process to start with, from its last 8 MiB.
    #[arg(long, short = 'n', value_name = "N", default_value_t = 100)]
    lines: usize,
    #[command(flatten)]
    data: DataArgs,
}

pub async fn logs(args: LogsArgs) -> anyhow::Result<ExitCode> {
    let directory = args.data.directory()?.join("logs");
    let wanted = match args.name.as_deref().and_then(Alias::parse) {
        Some(alias) => Some(fetch(&Source::of(&args.data)?, Checksums::Skip).await?.resolve(alias)?),
        None => args.name,
    };
    let (mut offsets, mut limit) = (BTreeMap::new(), args.lines);
    loop {
        let mut merged = Vec::new();
        for (name, path) in files(&directory, wanted.as_deref())? {
            let text = read_new(&path, offsets.entry(name.clone()).or_default())
                .with_context(|| format!("can't read {}", path.display()))?;
            let prefix = if wanted.is_some() { String::new() } else { format!("{name:<10} | ") };
            let mut time = "";
            for line in text.lines().skip(text.lines().count().saturating_sub(limit)) {
                time = timestamp(line).unwrap_or(time).max(time);
                merged.push((time.to_owned(), format!("{prefix}{line}\n")));
            }
        }
        merged.sort_by(|(one, _), (other, _)| one.cmp(other));
        let text: String = merged.into_iter().map(|(_, line)| line).collect();
        if io::stdout().write_all(text.as_bytes()).is_err() || !args.follow {
            return Ok(ExitCode::SUCCESS);
        }
        limit = usize::MAX;
        if tokio::time::timeout(POLL_INTERVAL, reader_gone()).await.is_ok() {
            return Ok(ExitCode::SUCCESS);
        }
    }
}

fn files(directory: &Path, wanted: Option<&str>) -> anyhow::Result<BTreeMap<String, PathBuf>> {
    let missing = || format!("no logs in {} (`agora serve` logs to standard error)", directory.display());
    let entries = directory.read_dir().with_context(missing)?.flatten();
    let mut files: BTreeMap<_, _> = entries
        .filter_map(|entry| {
            Some((entry.file_name().to_str()?.strip_suffix(".log")?.to_owned(), entry.path()))
        })
        .collect();
    if let Some(wanted) = wanted {
        let known = files.keys().cloned().collect::<Vec<_>>().join(", ");
        files.retain(|name, _| name == wanted);
        ensure!(!files.is_empty(), "unknown process \"{wanted}\"; expected one of {known}");
    }
    Ok(files)
}

/// The complete lines after `offset`, which it advances. Rotation truncates the file.
fn read_new(path: &Path, offset: &mut u64) -> io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    let start = if *offset > length { 0 } else { *offset }.max(length.saturating_sub(READ_BYTES_MAX));
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(READ_BYTES_MAX).read_to_end(&mut bytes)?;
    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
    *offset = start + bytes.len() as u64;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The RFC 3339 time with which a text or JSON line starts.
fn timestamp(line: &str) -> Option<&str> {
    let (time, _) = line.trim_start_matches("{\"timestamp\":\"").split_once('Z')?;
    time.starts_with(|first: char| first.is_ascii_digit()).then_some(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn following_waits_for_whole_lines_and_survives_rotation() {
        let (file, mut offset) = (tempfile::NamedTempFile::new().unwrap(), 0);
        for (contents, new) in [("one\ntw", "one\n"), ("one\ntwo\n", "two\n"), ("three\n", "three\n")] {
            std::fs::write(file.path(), contents).unwrap();
            assert_eq!(read_new(file.path(), &mut offset).unwrap(), new);
        }
    }
}
