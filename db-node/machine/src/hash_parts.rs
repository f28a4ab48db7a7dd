//! A hash table in parts, none of which is ever so large that its growth would be felt.

use hashbrown::HashTable;

const PARTS: usize = 1 << 8;

/// A hash table of `T`, cut into parts by the hash.
#[derive(Debug)]
pub struct HashParts<T> {
    parts: Vec<HashTable<T>>,
}

impl<T> Default for HashParts<T> {
    fn default() -> Self {
        HashParts::with_capacity(0)
    }
}

/// A table looks at the highest and the lowest bits of a hash: the part is told by others.
fn part(hash: u64) -> usize {
    (hash >> 32) as usize % PARTS
}

impl<T> HashParts<T> {
    /// An empty one that takes so many entries with hardly any part having to grow.
    pub fn with_capacity(entries: usize) -> Self {
        // Not all parts get as many.
        let each = entries / PARTS + entries / PARTS / 16;
        HashParts { parts: (0..PARTS).map(|_| HashTable::with_capacity(each)).collect() }
    }

    /// The part in which whatever has this hash is.
    pub fn of(&self, hash: u64) -> &HashTable<T> {
        &self.parts[part(hash)]
    }

    /// The part in which whatever has this hash is, to be changed.
    pub fn of_mut(&mut self, hash: u64) -> &mut HashTable<T> {
        &mut self.parts[part(hash)]
    }
}
