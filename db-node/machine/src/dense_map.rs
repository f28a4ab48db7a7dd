//! An ordered map for keys that were counted out, in which a value is found by arithmetic instead of by comparisons.
//!
//! In a tree of a million rows each look-up waits for memory some ten times, one after the other. Here a hash leads to a block
//! of 4096 neighbouring keys. A block is two levels of an array mapped trie (Bagwell, "Ideal Hash Trees", 2001), so keys that are
//! gone take no room, and the values lie in its leaves themselves. Clones share all until they change it, leaf by leaf.

use std::marker::PhantomData;
use std::mem::take;
use std::sync::Arc;

use foldhash::fast::RandomState;
use imbl::GenericHashMap;
use imbl::shared_ptr::DefaultSharedPtr;

use crate::prefetch::prefetch;

/// A key that is a number, most of whose neighbours are keys, too.
pub trait Serial: Copy {
    /// The number: greater for a greater key.
    fn serial(self) -> u128;
    /// The key that has this number.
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

/// Places in a node of the trie.
const WIDTH: u128 = u64::BITS as u128;

/// Who goes through a node has the child fetched that comes so many later.
const ITERATED_AHEAD: usize = 6;

/// A key's block, its leaf's place in that, and its own place in the leaf.
fn path(key: impl Serial) -> (u128, u32, u32) {
    let serial = key.serial();
    (serial / WIDTH / WIDTH, (serial / WIDTH % WIDTH) as u32, (serial % WIDTH) as u32)
}

/// A map from [`Serial`] keys to values. It clones in constant time.
#[derive(Clone, Debug)]
pub struct DenseMap<K, V> {
    /// No node is empty. Nothing depends on their order here, which differs from process to process.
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
    /// How many values it has.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether it has no values.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        let (block, leaf, place) = path(*key);
        self.blocks.get(&block)?.get(leaf)?.get(place)
    }

    /// Whether that key has a value.
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// The values of these keys. All go down one level before any goes down the next, so that the processor waits for the memory
    /// of many at the same time.
    pub fn get_many(&self, keys: &[K]) -> Vec<Option<&V>> {
        let mut last = None;
        let leaves = keys.iter().map(|key| {
            let (block, leaf, _) = path(*key);
            // Neighbours are often asked for together.
            last.take_if(|(its_block, _)| *its_block != block);
            last.get_or_insert_with(|| (block, self.blocks.get(&block))).1?.prefetched(leaf)
        });
        let leaves: Vec<_> = leaves.collect();
        let values = leaves.into_iter().zip(keys).map(|(leaf, key)| leaf?.as_ref()?.prefetched(path(*key).2));
        let values: Vec<_> = values.collect();
        values.into_iter().map(|value| value?.as_ref()).collect()
    }

    /// Has the processor fetch, all at the same time, what a change of these keys' values looks at besides the values: whether their
    /// nodes are shared.
    pub fn prefetch_for_changes(&self, keys: impl Iterator<Item = K>) {
        for (block, leaf, _) in keys.map(path) {
            if let Some(leaves) = self.blocks.get(&block) {
                std::hint::black_box((leaves.is_shared(), leaves.get(leaf).map(Node::is_shared)));
            }
        }
    }

    /// The value of a key, to be changed.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (block, leaf, place) = path(*key);
        self.blocks.get_mut(&block)?.get_mut(leaf)?.get_mut(place)
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: K, value: V) {
        let (block, leaf, place) = path(key);
        let is_new = match self.blocks.get_mut(&block) {
            None => self.blocks.insert(block, Node::one(leaf, Node::one(place, value))).is_none(),
            Some(leaves) => match leaves.get_mut(leaf) {
                None => leaves.insert(leaf, Node::one(place, value)),
                Some(values) => values.insert(place, value),
            },
        };
        self.len += usize::from(is_new);
    }

    pub(crate) fn appender(&mut self) -> Appender<'_, K, V> {
        Appender { map: self, at: (0, 0), taken: 0, values: Vec::new() }
    }

    /// Removes a key; its value is returned.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (block, leaf, place) = path(*key);
        let leaves = self.blocks.get_mut(&block)?;
        let values = leaves.get_mut(leaf)?;
        let removed = values.remove(place)?;
        if values.taken == 0 {
            leaves.remove(leaf);
        }
        if leaves.taken == 0 {
            self.blocks.remove(&block);
        }
        self.len -= 1;
        Some(removed)
    }

    /// All keys with their values, in order.
    pub fn iter(&self) -> impl Iterator<Item = (K, &V)> {
        let mut blocks: Vec<_> = self.blocks.iter().collect();
        blocks.sort_unstable_by_key(|(block, _)| **block);
        let leaves = blocks.into_iter().flat_map(|(block, leaves)| leaves.iter(*block));
        leaves
            .flat_map(|(leaf, values)| values.iter(leaf))
            .map(|(serial, value)| (K::of_serial(serial), value))
    }
}

/// Keys that come in their order are taken in leaf by leaf, which is several times quicker than one by one.
impl<K: Serial, V: Clone> Extend<(K, V)> for DenseMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        let mut appender = self.appender();
        entries.into_iter().for_each(|(key, value)| appender.insert(key, value));
    }
}

/// Inserts into a map, leaf by leaf as long as keys come in their order. All is in when it is dropped.
pub(crate) struct Appender<'a, K: Serial, V: Clone> {
    map: &'a mut DenseMap<K, V>,
    /// The block and the place of a leaf that the map lacks.
    at: (u128, u32),
    /// What that leaf has so far.
    taken: u64,
    values: Vec<Option<V>>,
}

impl<K: Serial, V: Clone> Appender<'_, K, V> {
    #[inline]
    pub(crate) fn insert(&mut self, key: K, value: V) {
        let (block, leaf, place) = path(key);
        if self.values.is_empty() || self.at != (block, leaf) || self.taken >> place != 0 {
            self.finish_leaf();
            if self.map.blocks.get(&block).is_some_and(|leaves| leaves.get(leaf).is_some()) {
                return self.map.insert(key, value);
            }
            self.at = (block, leaf);
            self.values.reserve_exact(WIDTH as usize);
        }
        self.taken |= 1 << place;
        self.values.push(Some(value));
    }

    fn finish_leaf(&mut self) {
        if self.values.is_empty() {
            return;
        }
        self.map.len += self.values.len();
        let node = Node { taken: take(&mut self.taken), children: take(&mut self.values).into() };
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

/// 64 places, of which only those that are taken take room.
#[derive(Clone, Debug)]
struct Node<T> {
    /// A bit for each place.
    taken: u64,
    /// Behind them is room for more. A vector would be one more place in memory to wait for.
    children: Arc<[Option<T>]>,
}

impl<T: Clone> Node<T> {
    fn one(place: u32, child: T) -> Self {
        Node { taken: 1 << place, children: Arc::new([Some(child)]) }
    }

    fn len(&self) -> usize {
        self.taken.count_ones() as usize
    }

    fn is_shared(&self) -> bool {
        Arc::strong_count(&self.children) > 1
    }

    /// Moves the children to where there is room for so many.
    fn resize(&mut self, room: usize) {
        let children = Arc::make_mut(&mut self.children);
        self.children = (0..room).map(|rank| children.get_mut(rank)?.take()).collect();
    }

    /// Which child has that place, or would have it.
    fn rank(&self, place: u32) -> Result<usize, usize> {
        let before = (self.taken & ((1 << place) - 1)).count_ones() as usize;
        if self.taken >> place & 1 == 1 { Ok(before) } else { Err(before) }
    }

    fn get(&self, place: u32) -> Option<&T> {
        self.children.get(self.rank(place).ok()?)?.as_ref()
    }

    /// Where the child of that place is, which is on its way from memory then.
    fn prefetched(&self, place: u32) -> Option<&Option<T>> {
        self.children.get(self.rank(place).ok()?).inspect(|child| prefetch(*child))
    }

    fn get_mut(&mut self, place: u32) -> Option<&mut T> {
        let rank = self.rank(place).ok()?;
        Arc::make_mut(&mut self.children).get_mut(rank)?.as_mut()
    }

    /// Whether the place was free.
    fn insert(&mut self, place: u32, child: T) -> bool {
        let (rank, len) = (self.rank(place), self.len());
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
        self.taken |= 1 << place;
        rank.is_err()
    }

    fn remove(&mut self, place: u32) -> Option<T> {
        let rank = self.rank(place).ok()?;
        self.taken &= !(1 << place);
        let len = self.len();
        let children = Arc::make_mut(&mut self.children);
        let removed = children[rank].take();
        children[rank..=len].rotate_left(1);
        if len <= children.len() / 4 {
            self.resize(2 * len);
        }
        removed
    }

    /// The children with their numbers, if this is the node's own.
    fn iter(&self, number: u128) -> impl Iterator<Item = (u128, &T)> {
        let mut left = self.taken;
        let mut ahead = self.children.iter().skip(ITERATED_AHEAD);
        self.children.iter().map_while(Option::as_ref).map(move |child| {
            ahead.next().inspect(|child| prefetch(*child));
            let place = left.trailing_zeros();
            left &= left - 1;
            (number * WIDTH + u128::from(place), child)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Around the edges of leaves, of blocks, and of all numbers.
    fn key() -> impl Strategy<Value = u64> {
        prop_oneof![0..4_u64, 60..70_u64, 0..200_u64, 4090..4100_u64, u64::MAX - 3..=u64::MAX]
    }

    proptest! {
        #[test]
        fn many_at_once_are_as_one_by_one_in_any_order(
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
        fn it_is_an_ordered_map_whose_clones_stay_as_they_were(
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
                prop_assert!(map.blocks.is_empty(), "what is gone takes no room");
            }
        }
    }
}
