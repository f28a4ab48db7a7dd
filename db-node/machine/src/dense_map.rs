//! An ordered map for sequentially assigned keys, indexed by arithmetic instead of comparisons.
//!
//! A lookup in a tree of a million rows takes about ten dependent cache misses. Here a hash leads to a block
//! of 4096 adjacent keys. A block is a two-level array mapped trie (Bagwell, "Ideal Hash Trees", 2001), so
//! absent keys take no space, and values are stored inline in the leaves. Clones are copy-on-write per leaf.

use std::marker::PhantomData;
use std::mem::take;
use std::sync::Arc;

use foldhash::fast::RandomState;
use imbl::GenericHashMap;
use imbl::shared_ptr::DefaultSharedPtr;

use crate::prefetch::prefetch;
use crate::steps;

/// A key that maps to a densely used range of integers.
pub trait Serial: Copy {
    /// The key's integer. The mapping preserves order.
    fn serial(self) -> u128;
    /// The inverse of [`Serial::serial`].
    fn of_serial(serial: u128) -> Self;
}

impl Serial for u64 {
    fn serial(self) -> u128 {
        self.into()
    }

    fn of_serial(serial: u128) -> Self {
        serial as u64
    }
}

/// Slots per trie node.
const WIDTH: u128 = u64::BITS as u128;

/// Iteration prefetches this many children ahead.
const PREFETCH_DISTANCE: usize = 6;

/// Splits a key into its block, its leaf within the block, and its slot within the leaf.
fn path(key: impl Serial) -> (u128, u32, u32) {
    let serial = key.serial();
    (serial / WIDTH / WIDTH, (serial / WIDTH % WIDTH) as u32, (serial % WIDTH) as u32)
}

/// A map from [`Serial`] keys to values. It clones in constant time.
#[derive(Clone, Debug)]
pub struct DenseMap<K, V> {
    /// No node is empty. The hash order differs between processes, so nothing may depend on it.
    blocks: GenericHashMap<u128, Node<Node<V>>, RandomState, DefaultSharedPtr>,
    len: usize,
    key: PhantomData<K>,
}

impl<K, V> Default for DenseMap<K, V> {
    fn default() -> Self {
        DenseMap { blocks: GenericHashMap::default(), len: 0, key: PhantomData }
    }
}

impl<K: Serial, V: Clone> DenseMap<K, V> {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        steps::count(1);
        let (block, leaf, slot) = path(*key);
        self.blocks.get(&block)?.get(leaf)?.get(slot)
    }

    /// Whether the key is present.
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Looks up many keys, one trie level at a time, so that their cache misses overlap.
    pub fn get_many(&self, keys: &[K]) -> Vec<Option<&V>> {
        steps::count(keys.len());
        let mut last = None;
        let leaves = keys.iter().map(|key| {
            let (block, leaf, _) = path(*key);
            // Consecutive keys often share a block.
            last.take_if(|(its_block, _)| *its_block != block);
            last.get_or_insert_with(|| (block, self.blocks.get(&block))).1?.prefetched(leaf)
        });
        let leaves: Vec<_> = leaves.collect();
        let values = leaves.into_iter().zip(keys).map(|(leaf, key)| leaf?.as_ref()?.prefetched(path(*key).2));
        let values: Vec<_> = values.collect();
        values.into_iter().map(|value| value?.as_ref()).collect()
    }

    /// A mutable reference to the value of a key.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (block, leaf, slot) = path(*key);
        self.blocks.get_mut(&block)?.get_mut(leaf)?.get_mut(slot)
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: K, value: V) {
        let (block, leaf, slot) = path(key);
        let is_new = match self.blocks.get_mut(&block) {
            None => self.blocks.insert(block, Node::one(leaf, Node::one(slot, value))).is_none(),
            Some(leaves) => match leaves.get_mut(leaf) {
                None => leaves.insert(leaf, Node::one(slot, value)),
                Some(values) => values.insert(slot, value),
            },
        };
        self.len += usize::from(is_new);
    }

    pub(crate) fn appender(&mut self) -> Appender<'_, K, V> {
        Appender { map: self, at: (0, 0), occupied: 0, values: Vec::new() }
    }

    /// Removes a key and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (block, leaf, slot) = path(*key);
        let leaves = self.blocks.get_mut(&block)?;
        let values = leaves.get_mut(leaf)?;
        let removed = values.remove(slot)?;
        if values.occupied == 0 {
            leaves.remove(leaf);
        }
        if leaves.occupied == 0 {
            self.blocks.remove(&block);
        }
        self.len -= 1;
        Some(removed)
    }

    /// Iterates in key order.
    pub fn iter(&self) -> impl Iterator<Item = (K, &V)> {
        let mut blocks: Vec<_> = self.blocks.iter().collect();
        blocks.sort_unstable_by_key(|(block, _)| **block);
        let leaves = blocks.into_iter().flat_map(|(block, leaves)| leaves.iter(*block));
        leaves
            .flat_map(|(leaf, values)| values.iter(leaf))
            .map(|(serial, value)| (K::of_serial(serial), value))
            .inspect(|_| steps::count(1))
    }
}

/// Sorted keys are inserted a leaf at a time, which is several times faster than one by one.
impl<K: Serial, V: Clone> Extend<(K, V)> for DenseMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        let mut appender = self.appender();
        entries.into_iter().for_each(|(key, value)| appender.insert(key, value));
    }
}

/// Buffers ascending keys into whole leaves. Flushes on drop.
pub(crate) struct Appender<'a, K: Serial, V: Clone> {
    map: &'a mut DenseMap<K, V>,
    /// The block and slot of the buffered leaf, which is not yet in the map.
    at: (u128, u32),
    /// The buffered leaf's bitmap.
    occupied: u64,
    values: Vec<Option<V>>,
}

impl<K: Serial, V: Clone> Appender<'_, K, V> {
    #[inline]
    pub(crate) fn insert(&mut self, key: K, value: V) {
        let (block, leaf, slot) = path(key);
        if self.values.is_empty() || self.at != (block, leaf) || self.occupied >> slot != 0 {
            self.finish_leaf();
            if self.map.blocks.get(&block).is_some_and(|leaves| leaves.get(leaf).is_some()) {
                return self.map.insert(key, value);
            }
            self.at = (block, leaf);
            self.values.reserve_exact(WIDTH as usize);
        }
        self.occupied |= 1 << slot;
        self.values.push(Some(value));
    }

    fn finish_leaf(&mut self) {
        if self.values.is_empty() {
            return;
        }
        self.map.len += self.values.len();
        let node = Node { occupied: take(&mut self.occupied), children: take(&mut self.values).into() };
        let (block, leaf) = self.at;
        match self.map.blocks.get_mut(&block) {
            None => drop(self.map.blocks.insert(block, Node::one(leaf, node))),
            Some(leaves) => drop(leaves.insert(leaf, node)),
        }
    }
}

impl<K: Serial, V: Clone> Drop for Appender<'_, K, V> {
    fn drop(&mut self) {
        self.finish_leaf();
    }
}

/// A sparse array of 64 slots.
#[derive(Clone, Debug)]
struct Node<T> {
    /// One bit per slot.
    occupied: u64,
    /// The children, then spare capacity. A `Vec` would add an indirection.
    children: Arc<[Option<T>]>,
}

impl<T: Clone> Node<T> {
    fn one(slot: u32, child: T) -> Self {
        Node { occupied: 1 << slot, children: Arc::new([Some(child)]) }
    }

    fn len(&self) -> usize {
        self.occupied.count_ones() as usize
    }

    fn resize(&mut self, capacity: usize) {
        let children = Arc::make_mut(&mut self.children);
        self.children = (0..capacity).map(|rank| children.get_mut(rank)?.take()).collect();
    }

    /// The index of a slot's child, or its insertion point if the slot is empty.
    fn rank(&self, slot: u32) -> Result<usize, usize> {
        let before = (self.occupied & ((1 << slot) - 1)).count_ones() as usize;
        if self.occupied >> slot & 1 == 1 { Ok(before) } else { Err(before) }
    }

    fn get(&self, slot: u32) -> Option<&T> {
        self.children.get(self.rank(slot).ok()?)?.as_ref()
    }

    /// Prefetches a slot's child and returns it unread.
    fn prefetched(&self, slot: u32) -> Option<&Option<T>> {
        self.children.get(self.rank(slot).ok()?).inspect(|child| prefetch(*child))
    }

    fn get_mut(&mut self, slot: u32) -> Option<&mut T> {
        let rank = self.rank(slot).ok()?;
        Arc::make_mut(&mut self.children).get_mut(rank)?.as_mut()
    }

    /// Returns whether the slot was empty.
    fn insert(&mut self, slot: u32, child: T) -> bool {
        let (rank, len) = (self.rank(slot), self.len());
        if rank.is_err() && len == self.children.len() {
            self.resize((len + 1).next_power_of_two());
        }
        let children = Arc::make_mut(&mut self.children);
        match rank {
            Ok(rank) => children[rank] = Some(child),
            Err(rank) => {
                children[len] = Some(child);
                children[rank..=len].rotate_right(1);
            }
        }
        self.occupied |= 1 << slot;
        rank.is_err()
    }

    fn remove(&mut self, slot: u32) -> Option<T> {
        let rank = self.rank(slot).ok()?;
        self.occupied &= !(1 << slot);
        let len = self.len();
        let children = Arc::make_mut(&mut self.children);
        let removed = children[rank].take();
        children[rank..=len].rotate_left(1);
        if len <= children.len() / 4 {
            self.resize(2 * len);
        }
        removed
    }

    /// The children with their serial numbers, given the node's own.
    fn iter(&self, number: u128) -> impl Iterator<Item = (u128, &T)> {
        let mut left = self.occupied;
        let mut ahead = self.children.iter().skip(PREFETCH_DISTANCE);
        self.children.iter().map_while(Option::as_ref).map(move |child| {
            ahead.next().inspect(|child| prefetch(*child));
            let slot = left.trailing_zeros();
            left &= left - 1;
            (number * WIDTH + u128::from(slot), child)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Keys near the boundaries of leaves, blocks and `u64`.
    fn key() -> impl Strategy<Value = u64> {
        prop_oneof![0..4_u64, 60..70_u64, 0..200_u64, 4090..4100_u64, u64::MAX - 3..=u64::MAX]
    }

    proptest! {
        #[test]
        fn extend_matches_single_inserts_in_any_order(
            mut sorted in prop::collection::vec((key(), any::<u8>()), 0..200),
            any_order in prop::collection::vec((key(), any::<u8>()), 0..100),
        ) {
            sorted.sort_unstable();
            let (mut map, mut model) = (DenseMap::default(), BTreeMap::new());
            for entries in [sorted, any_order] {
                map.extend(entries.iter().copied());
                model.extend(entries);
                prop_assert_eq!(map.len(), model.len());
                prop_assert!(map.iter().eq(model.iter().map(|(key, value)| (*key, value))));
            }
        }

        #[test]
        fn the_map_and_its_clones_match_a_btree_map(
            steps in prop::collection::vec((0..8, key(), any::<u8>()), 0..400),
            asked in prop::collection::vec(key(), 0..30),
        ) {
            let (mut map, mut model) = (DenseMap::default(), BTreeMap::new());
            let mut clones = Vec::new();
            for (step, key, value) in steps {
                let replace = |old: &mut u8| std::mem::replace(old, value);
                match step {
                    0 => clones.push((map.clone(), model.clone())),
                    1 => prop_assert_eq!(map.get_mut(&key).map(replace), model.get_mut(&key).map(replace)),
                    2..5 => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                    _ => {
                        map.insert(key, value);
                        model.insert(key, value);
                    }
                }
                prop_assert_eq!(map.get(&key), model.get(&key));
            }
            clones.push((map, model));
            for (mut map, model) in clones {
                prop_assert_eq!(map.len(), model.len());
                prop_assert!(map.iter().eq(model.iter().map(|(key, value)| (*key, value))));
                let there: Vec<_> = asked.iter().map(|key| model.get(key)).collect();
                prop_assert_eq!(map.get_many(&asked), there);
                prop_assert!(model.keys().all(|key| map.remove(key).is_some()));
                prop_assert!(map.blocks.is_empty(), "empty nodes are freed");
            }
        }
    }
}
