//! Verifies chunks and spools them to a file.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use agora_proto::snapshot::Chunk;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::disk_space::DiskSpace;
use super::file::{Progress, SnapshotFile};
use super::spool::Spool;
use super::transfer::RESUME_WITHIN;
use crate::runtime;

/// The receiving end. It holds one transfer at a time, which a chunk numbered 0 replaces. Clones share it.
#[derive(Clone, Debug)]
pub struct Sink {
    disk_space: DiskSpace,
    partial: Arc<Mutex<Option<Partial>>>,
    /// Fair, so that chunks are written in the order of their arrival.
    turn: Arc<tokio::sync::Mutex<()>>,
    progress: Progress,
}

#[derive(Debug)]
struct Partial {
    position: u64,
    next: u64,
    hasher: crc32fast::Hasher,
    last_chunk_at: Instant,
    spool: Spool,
    file: SnapshotFile,
}

impl Sink {
    pub fn new(scratch: PathBuf) -> Sink {
        let (partial, turn, progress) = Default::default();
        Sink { disk_space: DiskSpace::new(scratch), partial, turn, progress }
    }

    pub fn progress(&self) -> Progress {
        self.progress.clone()
    }

    /// Adds a chunk; the last one yields the file. An error discards the transfer.
    pub async fn write(&self, chunk: Chunk) -> Result<Option<SnapshotFile>, String> {
        let (sink, turn) = (self.clone(), Arc::clone(&self.turn).lock_owned().await);
        let write = move || {
            let _turn = turn;
            sink.write_blocking(&chunk)
        };
        runtime::blocking(write).await.map_err(|error| error.to_string())?
    }

    /// The position of an unfinished transfer, and the number of the chunk that it needs.
    pub fn resume_at(&self) -> Option<(u64, u64)> {
        self.partial.lock().as_ref().map(|partial| (partial.position, partial.next))
    }

    /// Fails if the last snapshot did not fit on the disk, and a new one still would not.
    pub fn check_space(&self) -> Result<(), String> {
        self.disk_space
            .check(&SnapshotFile::new(&self.disk_space.directory, self.progress()).path)
            .map_err(|error| self.disk_error(&error))
    }

    /// Deletes a transfer that was not resumed in time. Blocks.
    pub fn drop_abandoned(&self) {
        if let Some(mut partial) = self.partial.try_lock() {
            partial.take_if(|partial| partial.last_chunk_at.elapsed() >= RESUME_WITHIN);
        }
    }

    fn write_blocking(&self, chunk: &Chunk) -> Result<Option<SnapshotFile>, String> {
        let mut slot = self.partial.lock();
        if slot.as_ref().is_some_and(|partial| {
            partial.position == chunk.position && (1..partial.next - 1).contains(&chunk.number)
        }) {
            // A late duplicate from an abandoned connection.
            return Ok(None);
        }
        let mut partial = match slot.take() {
            _ if chunk.number == 0 => self.begin(chunk.position).map_err(|error| self.disk_error(&error))?,
            Some(partial)
                if partial.position == chunk.position
                    && (partial.next - 1..=partial.next).contains(&chunk.number) =>
            {
                partial
            }
            _ => return Err("a snapshot chunk is out of order".into()),
        };
        // Otherwise it is repeated because its acknowledgement was lost.
        if chunk.number == partial.next {
            // A disk that fills up during the installation would stop the node.
            let written =
                self.disk_space.check(&partial.file.path).and_then(|()| partial.spool.append(&chunk.records));
            written.map_err(|error| self.disk_error(&error))?;
            partial.hasher.update(&chunk.records);
            partial.file.counters.received.fetch_add(chunk.records.len() as u64, Ordering::Relaxed);
            partial.next += 1;
        }
        if partial.hasher.clone().finalize() != chunk.checksum {
            return Err("a snapshot chunk does not match its checksum".into());
        }
        if chunk.last {
            self.progress.set_refusal(None);
            metrics::counter!("agora_snapshots_total", "direction" => "received").increment(1);
            return Ok(Some(partial.file));
        }
        partial.last_chunk_at = Instant::now();
        *slot = Some(partial);
        Ok(None)
    }

    fn begin(&self, position: u64) -> io::Result<Partial> {
        let file = SnapshotFile::new(&self.disk_space.directory, self.progress());
        self.progress.follow(&file.counters);
        let (spool, hasher) = (Spool::create(&file.path)?, crc32fast::Hasher::new());
        Ok(Partial { position, next: 0, hasher, last_chunk_at: Instant::now(), spool, file })
    }

    fn disk_error(&self, error: &io::Error) -> String {
        let text = format!("a snapshot can't be written to {}: {error}", self.disk_space.directory.display());
        if !matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            return text;
        }
        self.progress.set_refusal(Some(error.to_string()));
        format!("{text}; free space on this disk, and the node will retry")
    }
}
