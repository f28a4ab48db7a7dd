//! Blocks of records, the unit in which a state is read. One allocation per record would dominate the cost of
//! compaction.

use bytes::Bytes;

use super::record;
use crate::error::StorageError;

/// A block is complete once it reaches this size.
pub(super) const BLOCK_BYTES: usize = 64 << 10;

/// A key with its value.
pub type KeyValue = (Vec<u8>, Vec<u8>);

/// A FIFO buffer of encoded records.
#[derive(Debug, Default)]
pub struct Block {
    bytes: Vec<u8>,
    /// The read offset.
    at: usize,
}

impl Block {
    /// An empty block, with spare capacity for a typical last record.
    pub(super) fn preallocated() -> Block {
        Block { bytes: Vec::with_capacity(BLOCK_BYTES + BLOCK_BYTES / 8), at: 0 }
    }

    /// `None` if the bytes are not a sequence of records.
    pub(super) fn of(bytes: Vec<u8>) -> Option<Block> {
        let mut at = 0;
        while at < bytes.len() {
            record::take(&bytes, &mut at)?;
        }
        Some(Block { bytes, at: 0 })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.at == self.bytes.len()
    }

    /// The size of the unread records.
    pub(super) fn bytes(&self) -> u64 {
        (self.bytes.len() - self.at) as u64
    }

    pub(super) fn is_complete(&self) -> bool {
        self.bytes.len() >= BLOCK_BYTES
    }

    /// Appends a record.
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        record::put(key, value, &mut self.bytes);
    }

    /// Peeks at the next key.
    pub(super) fn key(&self) -> Option<&[u8]> {
        record::take_field(&self.bytes, &mut { self.at })
    }

    pub(super) fn take(&mut self) -> Option<(&[u8], &[u8])> {
        record::take(&self.bytes, &mut self.at)
    }

    /// The unread keys and values. Each keeps the whole block's memory alive.
    pub fn into_records(self) -> impl Iterator<Item = (Bytes, Bytes)> {
        let (bytes, mut at) = (Bytes::from(self.bytes), self.at);
        std::iter::from_fn(move || {
            record::take(&bytes, &mut at).map(|(key, value)| (bytes.slice_ref(key), bytes.slice_ref(value)))
        })
    }
}

/// Flattens blocks into owned records.
pub(super) fn records(
    mut blocks: impl Iterator<Item = Result<Block, StorageError>>,
) -> impl Iterator<Item = Result<KeyValue, StorageError>> {
    let mut block = Block::default();
    std::iter::from_fn(move || match refill(&mut block, &mut blocks) {
        Ok(()) => block.take().map(|(key, value)| Ok((key.to_vec(), value.to_vec()))),
        Err(error) => Some(Err(error)),
    })
}

/// Consumes sorted records one key range at a time.
pub(super) struct Cursor<I> {
    block: Block,
    blocks: std::iter::Fuse<I>,
}

impl<I: Iterator<Item = Result<Block, StorageError>>> Cursor<I> {
    pub(super) fn new(blocks: I) -> Self {
        Cursor { block: Block::default(), blocks: blocks.fuse() }
    }

    /// Peeks at the next key.
    pub(super) fn key(&mut self) -> Result<Option<&[u8]>, StorageError> {
        refill(&mut self.block, &mut self.blocks)?;
        Ok(self.block.key())
    }

    /// Takes records for as long as their keys are in a range.
    pub(super) fn take_while(
        &mut self,
        is_in_range: impl Fn(&[u8]) -> bool,
    ) -> impl Iterator<Item = Result<Block, StorageError>> {
        let mut next = move || {
            let mut block = Block::preallocated();
            while !block.is_complete()
                && self.key()?.is_some_and(&is_in_range)
                && let Some((key, value)) = self.block.take()
            {
                block.put(key, value);
            }
            Ok((!block.is_empty()).then_some(block))
        };
        std::iter::from_fn(move || next().transpose())
    }
}

/// Replaces an exhausted block with the next. It stays empty only at the end of the input.
#[inline]
pub(super) fn refill(
    block: &mut Block,
    blocks: &mut impl Iterator<Item = Result<Block, StorageError>>,
) -> Result<(), StorageError> {
    while block.is_empty()
        && let Some(next) = blocks.next()
    {
        *block = next?;
    }
    Ok(())
}
