//! Blocks of records: how a state is read. To give each of millions of records memory of its own would take longer than all else
//! that a compaction does.

use bytes::Bytes;

use super::{KeyValue, record};
use crate::error::StorageError;

/// A block is complete when it has so many bytes.
pub(super) const BLOCK_BYTES: usize = 64 << 10;

/// Whole records, which are put at its end and taken from its front.
#[derive(Debug, Default)]
pub struct Block {
    bytes: Vec<u8>,
    /// What is before has been taken.
    at: usize,
}

impl Block {
    /// An empty one with room for the record that makes it complete, too, if that is not unusually large.
    pub(super) fn with_room() -> Block {
        Block { bytes: Vec::with_capacity(BLOCK_BYTES + BLOCK_BYTES / 8), at: 0 }
    }

    /// None: these are no records.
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

    /// What the records that are left take.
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

    /// The key of the record that is taken next.
    pub(super) fn key(&self) -> Option<&[u8]> {
        record::take_field(&self.bytes, &mut { self.at })
    }

    pub(super) fn take(&mut self) -> Option<(&[u8], &[u8])> {
        record::take(&self.bytes, &mut self.at)
    }

    /// The keys and values that are left. They share its memory, all of which stays as long as one of them does.
    pub fn into_records(self) -> impl Iterator<Item = (Bytes, Bytes)> {
        let (bytes, mut at) = (Bytes::from(self.bytes), self.at);
        std::iter::from_fn(move || {
            record::take(&bytes, &mut at).map(|(key, value)| (bytes.slice_ref(key), bytes.slice_ref(value)))
        })
    }
}

/// The records of these blocks, each by itself.
pub(super) fn records(
    mut blocks: impl Iterator<Item = Result<Block, StorageError>>,
) -> impl Iterator<Item = Result<KeyValue, StorageError>> {
    let mut block = Block::default();
    std::iter::from_fn(move || match refill(&mut block, &mut blocks) {
        Ok(()) => block.take().map(|(key, value)| Ok((key.to_vec(), value.to_vec()))),
        Err(error) => Some(Err(error)),
    })
}

/// Records in the order of their keys, which are taken range by range.
pub(super) struct Cursor<I> {
    block: Block,
    blocks: std::iter::Fuse<I>,
}

impl<I: Iterator<Item = Result<Block, StorageError>>> Cursor<I> {
    pub(super) fn new(blocks: I) -> Self {
        Cursor { block: Block::default(), blocks: blocks.fuse() }
    }

    /// The key of the record that is taken next.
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
            let mut block = Block::with_room();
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

/// Puts the next block in the place of one that is used up. It stays empty only when there are no more records.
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
