//! A hash index from a key's prefix to its row. It stores nothing else, to stay small next to the rows.

use hashbrown::HashTable;

use crate::hash_parts::{HashParts, Partitioned};

/// The start of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) run: u64,
    pub(super) offset: usize,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    /// Keys are already hashes, so the prefix serves as the hash.
    prefix: u64,
    position: u64,
}

#[derive(Debug)]
pub(super) struct Index {
    entries: HashParts<Entry>,
}

/// A row begins within the first few kilobytes of its run.
const OFFSET_BITS: u32 = 16;

impl Position {
    fn packed(self) -> u64 {
        self.run << OFFSET_BITS | self.offset as u64
    }

    fn unpacked(packed: u64) -> Self {
        let offset = packed & ((1 << OFFSET_BITS) - 1);
        Position { run: packed >> OFFSET_BITS, offset: offset as usize }
    }
}

fn prefix(key: &[u8]) -> u64 {
    key.first_chunk().map_or(0, |prefix| u64::from_be_bytes(*prefix))
}

impl Entry {
    fn of(key: &[u8], position: Position) -> Entry {
        Entry { prefix: prefix(key), position: position.packed() }
    }

    fn insert_into(self, part: &mut HashTable<Entry>) {
        part.insert_unique(self.prefix, self, |entry| entry.prefix);
    }
}

impl Index {
    /// Memory per entry, including its control byte, at an average load factor of two thirds.
    pub(super) const ENTRY_BYTES: u64 = (size_of::<Entry>() as u64 + 1) * 3 / 2;

    /// Builds an index of about `answers` entries. `each` supplies their keys and positions.
    pub(super) fn of(answers: usize, each: impl FnOnce(&mut dyn FnMut(&[u8], Position))) -> Index {
        let mut entries = Partitioned::with_capacity(answers);
        each(&mut |key, position| entries.push(prefix(key), Entry::of(key, position)));
        Index { entries: entries.into_table(|part, entry| entry.insert_into(part)) }
    }

    /// Finds a key. `matches` compares the full key at a candidate position.
    pub(super) fn find(&self, key: &[u8], matches: impl Fn(Position) -> bool) -> Option<Position> {
        let prefix = prefix(key);
        let found = self
            .entries
            .of(prefix)
            .find(prefix, |entry| entry.prefix == prefix && matches(Position::unpacked(entry.position)))?;
        Some(Position::unpacked(found.position))
    }

    pub(super) fn insert(&mut self, key: &[u8], position: Position) {
        Entry::of(key, position).insert_into(self.entries.of_mut(prefix(key)));
    }

    pub(super) fn remove(&mut self, key: &[u8], position: Position) {
        let (prefix, packed) = (prefix(key), position.packed());
        let found = self.entries.of_mut(prefix).find_entry(prefix, |entry| entry.position == packed);
        if let Ok(entry) = found {
            entry.remove();
        }
    }
}
