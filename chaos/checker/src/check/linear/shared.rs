//! Reference-counted states with a cached hash, because lookups dominate the search.

use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

use foldhash::fast::FixedState;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Shared<S>(Rc<(u64, S)>);

impl<S: Hash> Shared<S> {
    pub fn new(state: S) -> Self {
        let hash = FixedState::default().hash_one(&state);
        Shared(Rc::new((hash, state)))
    }
}

impl<S> Clone for Shared<S> {
    fn clone(&self) -> Self {
        Shared(Rc::clone(&self.0))
    }
}

impl<S> Deref for Shared<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.0.1
    }
}

impl<S> Hash for Shared<S> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.0.0);
    }
}
