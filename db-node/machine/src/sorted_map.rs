//! An ordered map for large indexes. It clones in constant time, like a persistent tree, but also loads in bulk and
//! fills its nodes, which saves startup time and half of the memory.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::OrdMap;

use crate::steps;

/// A write after a clone copies at most this many entries.
const SHARD_MAX: usize = 256;

/// `K::default()` must be the lowest key.
#[derive(Clone, Debug)]
pub struct SortedMap<K: Ord + Clone, V = ()> {
    /// Each by the lowest key that it may hold. Only the first may be empty.
    shards: OrdMap<K, Arc<BTreeMap<K, V>>>,
}

impl<K: Ord + Clone + Default, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        SortedMap { shards: OrdMap::unit(K::default(), Arc::default()) }
    }
}

impl<K: Ord + Clone + Default, V: Clone + Default> SortedMap<K, V> {
    /// The keys must be ascending.
    pub fn from_sorted(entries: impl IntoIterator<Item = (K, V)>) -> Self {
        let (mut map, mut entries, mut start) =
            (Self::default(), entries.into_iter().peekable(), K::default());
        loop {
            map.shards.insert(start, Arc::new(entries.by_ref().take(SHARD_MAX).collect()));
            let Some((next, _)) = entries.peek() else { return map };
            start = next.clone();
        }
    }

    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        steps::count(1);
        self.shards.get_prev(key)?.1.get(key)
    }

    /// Changes the value of a key, which starts as the default. The entry stays only if `change` returns true.
    pub fn update(&mut self, key: K, change: impl FnOnce(&mut V) -> bool) {
        let Some((start, shard)) = self.shards.get_prev_mut(&key) else {
            debug_assert!(false, "a key below the default");
            return;
        };
        let shard = Arc::make_mut(shard);
        if !change(shard.entry(key.clone()).or_default()) {
            shard.remove(&key);
        }
        if shard.is_empty() && *start != K::default() {
            let start = start.clone();
            self.shards.remove(&start);
        } else if shard.len() > SHARD_MAX
            && let Some(middle) = shard.keys().nth(SHARD_MAX / 2).cloned()
        {
            let upper = shard.split_off(&middle);
            self.shards.insert(middle, Arc::new(upper));
        }
    }

    /// The entries of a range, which may be empty.
    pub fn range(
        &self,
        range: RangeInclusive<K>,
    ) -> impl DoubleEndedIterator<Item = (&K, &V)> + use<'_, K, V> {
        let first = self.shards.get_prev(range.start()).filter(|_| !range.is_empty());
        let shards = first.map(|(start, _)| self.shards.range(start.clone()..=range.end().clone()));
        let entries = shards.into_iter().flatten().flat_map(move |(_, shard)| shard.range(range.clone()));
        entries.inspect(|_| steps::count(1))
    }
}

impl<K: Ord + Clone + Default> SortedMap<K> {
    /// Adds a key to a set.
    pub fn insert(&mut self, key: K) {
        self.update(key, |()| true);
    }

    /// Removes a key from a set.
    pub fn remove(&mut self, key: K) {
        self.update(key, |()| false);
    }
}

impl<K: Ord + Clone + Default> FromIterator<K> for SortedMap<K> {
    fn from_iter<I: IntoIterator<Item = K>>(keys: I) -> Self {
        let mut keys = Vec::from_iter(keys);
        keys.sort_unstable();
        keys.dedup();
        SortedMap::from_sorted(keys.into_iter().map(|key| (key, ())))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::prelude::*;

    use super::*;

    #[test]
    fn a_set_and_its_clone_match_their_models_as_shards_split_and_empty() {
        let random = &mut StdRng::seed_from_u64(1);
        let mut model = BTreeSet::from_iter((0..1_000).map(|_| random.random_range(5..4_000_u32)));
        let mut set = SortedMap::from_iter(model.iter().copied());
        for inserted in [0.9, 0.0, 0.5, 1.0] {
            let (clone, before) = (set.clone(), model.clone());
            for _ in 0..40_000 {
                let key = random.random_range(0..4_000);
                match random.random_bool(inserted) {
                    true => _ = (set.insert(key), model.insert(key)),
                    false => _ = (set.remove(key), model.remove(&key)),
                }
            }
            assert!(set.shards.values().skip(1).all(|shard| (1..=SHARD_MAX).contains(&shard.len())));
            for (set, model) in [(&set, &model), (&clone, &before)].repeat(100) {
                let range = random.random_range(0..4_000)..=random.random_range(0..4_000);
                let expected = Vec::from_iter(model.iter().filter(|key| range.contains(*key)));
                assert_eq!(set.get(range.start()).is_some(), model.contains(range.start()));
                assert!(set.range(range.clone()).map(|(key, ())| key).eq(expected.iter().copied()));
                assert!(set.range(range).rev().map(|(key, ())| key).eq(expected.into_iter().rev()));
            }
        }
    }
}
