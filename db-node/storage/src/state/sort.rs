//! Sorts the journal by key, and keeps the last change of each record.

use super::block::Block;
use super::record;

/// Key bytes stored inline in a sort entry.
const PREFIX_BYTES: usize = 15;
/// Records whose cache misses are overlapped.
const FETCH_BATCH: usize = 128;

struct SortEntry {
    /// The key's prefix, with its capped length in the last byte. This decides most comparisons without a
    /// cache miss on the key.
    prefix: [u64; 2],
    at: usize,
}

impl SortEntry {
    fn new(key: &[u8], at: usize) -> SortEntry {
        let mut prefix = [0; PREFIX_BYTES + 1];
        prefix.iter_mut().zip(key).for_each(|(to, byte)| *to = *byte);
        prefix[PREFIX_BYTES] = key.len().min(PREFIX_BYTES + 1) as u8;
        let prefix = u128::from_be_bytes(prefix);
        SortEntry { prefix: [(prefix >> u64::BITS) as u64, prefix as u64], at }
    }

    /// The full key, if it is longer than the prefix.
    fn long_key<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let is_long = usize::from(self.prefix[1] as u8) > PREFIX_BYTES;
        is_long.then(|| record::take_field(bytes, &mut { self.at }))?
    }
}

/// Sorts and deduplicates records given in write order. `None` if they are malformed.
pub(super) fn latest_by_key(bytes: Vec<u8>) -> Option<impl Iterator<Item = Block>> {
    let (mut entries, mut at) = (Vec::new(), 0);
    while at < bytes.len() {
        let start = at;
        entries.push(SortEntry::new(record::take(&bytes, &mut at)?.0, start));
    }
    let order = |a: &SortEntry, b: &SortEntry| {
        a.prefix.cmp(&b.prefix).then_with(|| a.long_key(&bytes).cmp(&b.long_key(&bytes)))
    };
    entries.sort_unstable_by(order);
    entries.dedup_by(|other, kept| {
        let is_same = order(other, kept).is_eq();
        if is_same {
            kept.at = kept.at.max(other.at);
        }
        is_same
    });
    let mut entries = entries.into_iter();
    Some(std::iter::from_fn(move || {
        // Locate all records before copying any, so that their cache misses overlap.
        let found =
            entries.by_ref().take(FETCH_BATCH).filter_map(|mut entry| record::take(&bytes, &mut entry.at));
        let records: Vec<_> = found.collect();
        let mut block = Block::preallocated();
        records.iter().for_each(|(key, value)| block.put(key, value));
        (!block.is_empty()).then_some(block)
    }))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::state::{KeyValue, block};

    proptest! {
        #[test]
        fn the_last_record_of_each_key_is_found(
            // Keys with common prefixes, some longer than the inline one.
            records in prop::collection::vec((prop::collection::vec(prop_oneof![9 => Just(0_u8), 1 => Just(1)], 0..20), any::<[u8; 1]>()), 0..400),
        ) {
            let mut bytes = Vec::new();
            records.iter().for_each(|(key, value)| record::put(key, value, &mut bytes));
            let expected: BTreeMap<Vec<u8>, Vec<u8>> =
                records.into_iter().map(|(key, value)| (key, value.into())).collect();
            let found: Vec<KeyValue> = block::records(latest_by_key(bytes).unwrap().map(Ok)).map(Result::unwrap).collect();
            prop_assert_eq!(found, expected.into_iter().collect::<Vec<_>>());
        }
    }
}
