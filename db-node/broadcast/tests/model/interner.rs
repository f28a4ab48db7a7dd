//! Interns values by a 128-bit hash, so that a group's state is only a few integers.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use foldhash::HashMap;
use parking_lot::RwLock;

pub struct Interner<T> {
    inner: RwLock<Inner<T>>,
}

struct Inner<T> {
    ids: HashMap<(u64, u64), u32>,
    values: Vec<Arc<T>>,
}

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Interner { inner: RwLock::new(Inner { ids: HashMap::default(), values: Vec::new() }) }
    }
}

impl<T: Hash> Interner<T> {
    pub fn id(&self, value: T) -> u32 {
        let half = |salt: u64| {
            let mut hasher = DefaultHasher::new();
            salt.hash(&mut hasher);
            value.hash(&mut hasher);
            hasher.finish()
        };
        let key = (half(1), half(2));
        if let Some(id) = self.inner.read().ids.get(&key) {
            return *id;
        }
        let mut inner = self.inner.write();
        let Inner { ids, values } = &mut *inner;
        *ids.entry(key).or_insert_with(|| {
            values.push(Arc::new(value));
            u32::try_from(values.len() - 1).unwrap()
        })
    }

    pub fn get(&self, id: u32) -> Arc<T> {
        Arc::clone(&self.inner.read().values[id as usize])
    }
}
