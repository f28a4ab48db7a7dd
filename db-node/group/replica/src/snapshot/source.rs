//! Cuts a state into chunks on a blocking thread, a few ahead of the transfer.

use std::collections::VecDeque;
use std::sync::Arc;

use agora_proto::snapshot::Chunk;
use tokio::sync::mpsc;

use super::file;
use super::transfer::WINDOW_CHUNKS_MAX;
use crate::machine::FrozenState;
use crate::runtime;

const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_AHEAD: usize = 2;

/// Why a node with the damage mark refuses to be a source.
pub const DAMAGED: &str = "a node with corrupt data sends no snapshots";

/// The sending end. Its last chunk has no records.
pub struct Source {
    chunks: mpsc::Receiver<Chunk>,
    /// The latest chunks, which may still be in flight.
    recent: VecDeque<Chunk>,
}

impl Source {
    pub fn new(position: u64, state: Arc<dyn FrozenState>) -> Source {
        Source {
            chunks: runtime::produce(CHUNKS_AHEAD, move |emit| cut(position, &*state, emit)),
            recent: VecDeque::new(),
        }
    }

    /// Whether this chunk was acknowledged. Chunk 0 does not count, since asking for it starts a new transfer.
    pub fn has_passed(&self, number: u64) -> bool {
        self.recent.front().is_some_and(|oldest| (1..oldest.number).contains(&number))
    }

    /// A chunk within a window of the latest one, or the last chunk if it has no successor there.
    pub async fn chunk(&mut self, number: u64) -> Option<Chunk> {
        let next = self.recent.back().map_or(0, |latest| latest.number + 1);
        if number >= next + WINDOW_CHUNKS_MAX as u64 {
            return None;
        }
        while self.recent.back().is_none_or(|latest| latest.number < number && !latest.last) {
            let chunk = self.chunks.recv().await?;
            if chunk.last {
                metrics::counter!("agora_snapshots_total", "direction" => "sent").increment(1);
            }
            if self.recent.len() == WINDOW_CHUNKS_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back(chunk);
        }
        self.recent.iter().rfind(|chunk| chunk.number <= number).cloned()
    }
}

fn cut(position: u64, state: &dyn FrozenState, emit: &mut dyn FnMut(Chunk) -> bool) {
    let (mut records, mut hasher) = (state.records().fuse(), crc32fast::Hasher::new());
    let chunk_bytes = runtime::scaled(CHUNK_BYTES, 1 << 10);
    for number in 0.. {
        let mut bytes = Vec::with_capacity(chunk_bytes + 4096);
        while bytes.len() < chunk_bytes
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
