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
        HashParts { parts: (0..PARTS).map(|_| HashTable::new()).collect() }
    }
}

/// A table looks at the highest and the lowest bits of a hash: the part is told by others.
fn part(hash: u64) -> usize {
    (hash >> 32) as usize % PARTS
}

impl<T> HashParts<T> {
    /// The part in which whatever has this hash is.
    pub fn of(&self, hash: u64) -> &HashTable<T> {
        &self.parts[part(hash)]
    }

    /// The part in which whatever has this hash is, to be changed.
    pub fn of_mut(&mut self, hash: u64) -> &mut HashTable<T> {
        &mut self.parts[part(hash)]
    }
}

/// Many entries on their way into a new [`HashParts`].
///
/// Put into a large table as they come, each would wait for memory. So they are sorted by their parts first, and then one part after
/// the other is filled, which fits into the processor's cache (Manegold, Boncz and Kersten, "Optimizing Main-Memory Join on Modern
/// Hardware", 2002).
#[derive(Debug)]
pub struct Partitioned<T> {
    parts: Vec<Vec<T>>,
}

impl<T> Partitioned<T> {
    /// With room for about so many.
    pub fn with_capacity(entries: usize) -> Self {
        // Not all parts get as many.
        let each = entries / PARTS + entries / PARTS / 16;
        Partitioned { parts: (0..PARTS).map(|_| Vec::with_capacity(each)).collect() }
    }

    /// Adds an entry that has this hash.
    pub fn push(&mut self, hash: u64, entry: T) {
        self.parts[part(hash)].push(entry);
    }

    /// The table that `insert` makes of them. It gets each entry with its part; those of one hash in the order in which they came.
    pub fn into_table(self, mut insert: impl FnMut(&mut HashTable<T>, T)) -> HashParts<T> {
        let fill = |entries: Vec<T>| {
            let mut part = HashTable::with_capacity(entries.len());
            entries.into_iter().for_each(|entry| insert(&mut part, entry));
            part
        };
        HashParts { parts: self.parts.into_iter().map(fill).collect() }
    }
}
