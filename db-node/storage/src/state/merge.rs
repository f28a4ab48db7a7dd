//! The merge of a checkpoint with its journal.

use std::cmp::Ordering;

use super::block::{Block, refill};
use crate::error::StorageError;

/// Merges two streams sorted by key. A change overrides the checkpoint's record, and an empty value is a
/// tombstone.
pub(super) fn merged(
    checkpoint: impl Iterator<Item = Result<Block, StorageError>>,
    changes: impl Iterator<Item = Result<Block, StorageError>>,
) -> impl Iterator<Item = Result<Block, StorageError>> {
    let (mut checkpoint, mut changes) = (checkpoint.fuse(), changes.fuse());
    let (mut old, mut new) = (Block::default(), Block::default());
    let mut next = move || {
        let mut block = Block::preallocated();
        while !block.is_complete() {
            refill(&mut old, &mut checkpoint)?;
            refill(&mut new, &mut changes)?;
            let order = match (old.key(), new.key()) {
                (None, None) => break,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(old), Some(new)) => old.cmp(new),
            };
            if order.is_eq() {
                old.take();
            }
            let record =
                if order.is_lt() { old.take() } else { new.take().filter(|(_, value)| !value.is_empty()) };
            if let Some((key, value)) = record {
                block.put(key, value);
            }
        }
        Ok((!block.is_empty()).then_some(block))
    };
    std::iter::from_fn(move || next().transpose())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::state::KeyValue;
    use crate::state::block::records;

    fn one(key: u8, value: &[u8]) -> Result<Block, StorageError> {
        let mut block = Block::default();
        block.put(&[key], value);
        Ok(block)
    }

    fn all(records: &BTreeMap<u8, Vec<u8>>) -> impl Iterator<Item = Result<Block, StorageError>> {
        records.iter().map(|(key, value)| one(*key, value))
    }

    proptest! {
        #[test]
        fn merging_applies_writes_and_tombstones(
            checkpoint: BTreeMap<u8, [u8; 1]>,
            changes: BTreeMap<u8, Option<[u8; 1]>>,
        ) {
            let checkpoint: BTreeMap<u8, Vec<u8>> = checkpoint.into_iter().map(|(key, value)| (key, value.into())).collect();
            let mut expected = checkpoint.clone();
            for (key, value) in &changes {
                match value {
                    Some(value) => drop(expected.insert(*key, value.to_vec())),
                    None => drop(expected.remove(key)),
                }
            }
            let value = |value: Option<[u8; 1]>| value.map_or(Vec::new(), Vec::from);
            let changes = changes.into_iter().map(|(key, change)| (key, value(change))).collect();
            let found: Result<Vec<KeyValue>, _> = records(merged(all(&checkpoint), all(&changes))).collect();
            let expected: Result<Vec<KeyValue>, StorageError> = records(all(&expected)).collect();
            prop_assert_eq!(found.unwrap(), expected.unwrap());
        }
    }

    #[test]
    fn an_error_of_either_input_is_propagated() {
        let record = |key: u8| one(key, &[1]);
        let corrupt = || Err(StorageError::corrupt("d".as_ref(), "x"));
        let (good, bad) = (|| [record(1), record(2)].into_iter(), || [record(1), corrupt()].into_iter());
        assert!(merged(good(), good()).all(|block| block.is_ok()));
        assert!(merged(bad(), good()).next().unwrap().is_err());
        assert!(merged(good(), bad()).next().unwrap().is_err());
    }
}
