//! A partitioned hash table. Each part is small enough to rehash without a latency spike.

use hashbrown::HashTable;

const PARTS: usize = 1 << 8;

/// A hash table of `T`, partitioned by hash.
#[derive(Debug)]
pub struct HashParts<T> {
    parts: Vec<HashTable<T>>,
}

impl<T> Default for HashParts<T> {
    fn default() -> Self {
        HashParts { parts: (0..PARTS).map(|_| HashTable::new()).collect() }
    }
}

/// Uses the middle bits, since hashbrown uses the highest and the lowest.
fn part(hash: u64) -> usize {
    (hash >> 32) as usize % PARTS
}

impl<T> HashParts<T> {
    /// The part for a hash.
    pub fn of(&self, hash: u64) -> &HashTable<T> {
        &self.parts[part(hash)]
    }

    /// The part for a hash, mutably.
    pub fn of_mut(&mut self, hash: u64) -> &mut HashTable<T> {
        &mut self.parts[part(hash)]
    }
}

/// Bulk-loads a [`HashParts`] by radix partitioning.
///
/// Each insert into a large table would miss the CPU cache. So entries are first grouped by part, and then
/// each part is filled while it fits in the cache (Manegold, Boncz and Kersten, "Optimizing Main-Memory Join
/// on Modern Hardware", 2002).
#[derive(Debug)]
pub struct Partitioned<T> {
    parts: Vec<Vec<T>>,
}

impl<T> Partitioned<T> {
    /// Reserves space for about `entries` entries.
    pub fn with_capacity(entries: usize) -> Self {
        // Slack for an uneven distribution.
        let each = entries / PARTS + entries / PARTS / 16;
        Partitioned { parts: (0..PARTS).map(|_| Vec::with_capacity(each)).collect() }
    }

    /// Adds an entry that has this hash.
    pub fn push(&mut self, hash: u64, entry: T) {
        self.parts[part(hash)].push(entry);
    }

    /// Builds the table by calling `insert` with each entry and its part. Entries with equal hashes keep
    /// their order.
    pub fn into_table(self, mut insert: impl FnMut(&mut HashTable<T>, T)) -> HashParts<T> {
        let fill = |entries: Vec<T>| {
            let mut part = HashTable::with_capacity(entries.len());
            entries.into_iter().for_each(|entry| insert(&mut part, entry));
            part
        };
        HashParts { parts: self.parts.into_iter().map(fill).collect() }
    }
}
