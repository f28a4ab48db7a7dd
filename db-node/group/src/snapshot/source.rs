//! Cuts a state into chunks on a blocking thread, a few ahead of the transfer.

use std::sync::Arc;

use agora_proto::snapshot::Chunk;
use tokio::sync::mpsc;

use super::file;
use crate::machine::FrozenState;
use crate::runtime;

const CHUNK_BYTES: usize = if cfg!(test) { 1 << 10 } else { 256 << 10 };
const CHUNKS_AHEAD: usize = 2;

/// The sending end. Its last chunk has no records.
pub(crate) struct Source {
    chunks: mpsc::Receiver<Chunk>,
    current: Option<Chunk>,
}

impl Source {
    pub(crate) fn new(position: u64, state: Arc<dyn FrozenState>) -> Source {
        Source {
            chunks: runtime::produce(CHUNKS_AHEAD, move |emit| cut(position, &*state, emit)),
            current: None,
        }
    }

    /// Whether this chunk was acknowledged. Chunk 0 does not count, since asking for it starts a new transfer.
    pub(crate) fn has_passed(&self, number: u64) -> bool {
        self.current.as_ref().is_some_and(|current| (1..current.number).contains(&number))
    }

    /// The next chunk, or the current one again. `None` for any other number.
    pub(crate) async fn chunk(&mut self, number: u64) -> Option<Chunk> {
        if number == self.current.as_ref().map_or(0, |current| current.number + 1) {
            self.current = self.chunks.recv().await;
            if self.current.as_ref().is_some_and(|chunk| chunk.last) {
                metrics::counter!("agora_snapshots_total", "direction" => "sent").increment(1);
            }
        }
        self.current.clone().filter(|current| current.number == number)
    }
}

fn cut(position: u64, state: &dyn FrozenState, emit: &mut dyn FnMut(Chunk) -> bool) {
    let (mut records, mut hasher) = (state.records().fuse(), crc32fast::Hasher::new());
    for number in 0.. {
        let mut bytes = Vec::with_capacity(CHUNK_BYTES + 4096);
        while bytes.len() < CHUNK_BYTES
            && let Some(record) = records.next()
        {
            file::put(record, &mut bytes);
        }
        hasher.update(&bytes);
        let (checksum, last) = (hasher.clone().finalize(), bytes.is_empty());
        if !emit(Chunk { position, number, records: bytes.into(), checksum, last }) || last {
            return;
        }
    }
}
