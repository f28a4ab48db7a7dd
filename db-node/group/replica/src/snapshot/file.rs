//! The records of a snapshot as a stream of bytes: length-delimited messages, one for each record.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use agora_machine::Record;
use agora_proto::snapshot as pb;
use agora_storage::StorageError;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;

use super::spool;

/// A longer length prefix counts as corruption.
const RECORD_BYTES_MAX: u64 = 16 << 20;
/// Both protocols retry well within this time, for as long as they need a snapshot.
const REFUSAL_TTL: Duration = Duration::from_secs(15);

/// Appends a record.
pub(crate) fn put(record: Record, bytes: &mut Vec<u8>) {
    let message = pb::Record { key: record.key, value: record.value };
    bytes.reserve(message.encoded_len() + 10);
    // Encoding into a `Vec` can't fail.
    let encoded = message.encode_length_delimited(bytes);
    debug_assert!(encoded.is_ok(), "encoding into a Vec failed: {encoded:?}");
}

/// A received snapshot. Dropping it deletes the file, which blocks.
#[derive(Debug)]
pub struct SnapshotFile {
    pub(super) path: PathBuf,
    pub(super) counters: Arc<Counters>,
    progress: Progress,
}

impl SnapshotFile {
    pub(super) fn new(directory: &Path, progress: Progress) -> SnapshotFile {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let path = directory.join(format!("snapshot-{}", NEXT.fetch_add(1, Ordering::Relaxed)));
        SnapshotFile { path, counters: Arc::default(), progress }
    }

    /// Shows in the node's status if the installation failed because the disk filled up after all.
    pub fn note_failure(&self, error: &StorageError) {
        if error.is_full_disk() {
            self.progress.set_refusal(Some(error.to_string()));
        }
    }

    /// Blocks.
    pub fn records(&self) -> Result<impl Iterator<Item = Result<Record, String>>, String> {
        let file = File::open(&self.path).map_err(|error| format!("{}: {error}", self.path.display()))?;
        Ok(records(BufReader::with_capacity(1 << 20, Counted(file, Arc::clone(&self.counters)))))
    }
}

struct Counted(File, Arc<Counters>);

impl Read for Counted {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.0.read(buffer).inspect(|bytes| _ = self.1.loaded.fetch_add(*bytes as u64, Ordering::Relaxed))
    }
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        if let Err(error) = spool::remove(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "can't remove the file of a snapshot");
        }
    }
}

/// Decodes records up to the first error.
fn records(mut file: impl BufRead) -> impl Iterator<Item = Result<Record, String>> {
    let mut ended = false;
    std::iter::from_fn(move || {
        if ended {
            return None;
        }
        let record = next(&mut file).transpose();
        ended = !matches!(record, Some(Ok(_)));
        record
    })
}

fn next(file: &mut impl BufRead) -> Result<Option<Record>, String> {
    let failed = |error: std::io::Error| error.to_string();
    if file.fill_buf().map_err(failed)?.is_empty() {
        return Ok(None);
    }
    let length = read_varint(file)?;
    if length > RECORD_BYTES_MAX {
        return Err(format!("a record of {length} bytes"));
    }
    let mut bytes = Vec::new();
    file.by_ref().take(length).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 != length {
        return Err("it ends within a record".into());
    }
    let record = pb::Record::decode(bytes::Bytes::from(bytes)).map_err(|error| error.to_string())?;
    Ok(Some(Record { key: record.key, value: record.value }))
}

fn read_varint(file: &mut impl BufRead) -> Result<u64, String> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let mut byte = [0];
        file.read_exact(&mut byte).map_err(|error| error.to_string())?;
        value |= u64::from(byte[0] & 0x7f) << shift;
        if byte[0] < 0x80 {
            return Ok(value);
        }
    }
    Err("an unterminated length prefix".into())
}

/// The bytes of one snapshot.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) received: AtomicU64,
    pub(super) loaded: AtomicU64,
}

/// How far the latest snapshot is, for the node's status, for as long as its file exists. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    counters: Arc<Mutex<Weak<Counters>>>,
    refusal: Arc<Mutex<Option<(String, Instant)>>>,
}

impl Progress {
    pub(super) fn follow(&self, counters: &Arc<Counters>) {
        *self.counters.lock() = Arc::downgrade(counters);
    }

    /// Notes that a snapshot did not fit on the disk, or with `None` that one has arrived whole.
    pub(super) fn set_refusal(&self, why: Option<String>) {
        *self.refusal.lock() = why.map(|why| (why, Instant::now()));
    }

    pub(crate) fn refusal(&self) -> Option<String> {
        self.refusal.lock().as_ref().filter(|(_, at)| at.elapsed() < REFUSAL_TTL).map(|(why, _)| why.clone())
    }

    /// The bytes received plus the bytes installed, while a snapshot is in flight.
    pub(crate) fn bytes(&self) -> Option<u64> {
        let counters = self.counters.lock().upgrade()?;
        Some(counters.received.load(Ordering::Relaxed) + counters.loaded.load(Ordering::Relaxed))
    }

    /// A suffix for the reason why the node is not ready.
    pub fn describe(&self) -> Option<String> {
        let counters = self.counters.lock().upgrade()?;
        let [received, loaded] = [&counters.received, &counters.loaded].map(|it| it.load(Ordering::Relaxed));
        Some(match loaded {
            0 => format!("; snapshot: received {} MiB", received >> 20),
            _ => format!("; snapshot: installed {} of {} MiB", loaded >> 20, received >> 20),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_has_progress_only_while_its_file_exists() {
        let (root, progress) = (tempfile::tempdir().unwrap(), Progress::default());
        assert_eq!(progress.bytes(), None);
        let file = SnapshotFile::new(root.path(), progress.clone());
        progress.follow(&file.counters);
        std::fs::write(&file.path, [0; 5]).unwrap();
        file.counters.received.store(5, Ordering::Relaxed);
        assert_eq!(progress.bytes(), Some(5));
        file.records().unwrap().for_each(drop);
        assert_eq!(progress.bytes(), Some(10));
        drop(file);
        assert_eq!(progress.bytes(), None);
    }

    #[test]
    fn records_round_trip_and_corruption_is_an_error() {
        let all: Vec<Record> = (0..300_usize)
            .map(|at| Record { key: vec![at as u8; at % 7].into(), value: vec![1; at * 3].into() })
            .collect();
        let mut bytes = Vec::new();
        for record in &all {
            put(record.clone(), &mut bytes);
        }
        let back: Vec<Record> = records(bytes.as_slice()).collect::<Result<_, _>>().unwrap();
        assert_eq!(back, all);
        let cut_off: Vec<_> = records(&bytes[..bytes.len() - 1]).collect();
        assert!(cut_off.last().is_some_and(Result::is_err));
        assert!(records([0xff; 12].as_slice()).collect::<Result<Vec<_>, _>>().is_err());
    }
}
