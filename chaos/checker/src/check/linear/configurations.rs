//! Sets of search configurations, with dominated ones pruned.

use std::collections::HashMap;
use std::hash::Hash;

use foldhash::fast::FixedState;

use super::shared::Shared;

/// One possible linearization so far. Operation sets are sorted vectors of operation numbers.
#[derive(Clone, Debug)]
pub(super) struct Configuration<S> {
    pub state: Shared<S>,
    /// Operations that are linearized but have not returned yet.
    pub done: Vec<u32>,
    /// Operations of unknown outcome that are linearized.
    pub used: Vec<u32>,
    /// The last operation that changed the state.
    pub by: Option<u32>,
}

impl<S: Hash> Configuration<S> {
    pub fn initial(state: S) -> Self {
        Configuration { state: Shared::new(state), done: Vec::new(), used: Vec::new(), by: None }
    }
}

pub(super) fn insert(set: &mut Vec<u32>, number: u32) {
    if let Err(at) = set.binary_search(&number) {
        set.insert(at, number);
    }
}

pub(super) fn remove(set: &mut Vec<u32>, number: u32) -> bool {
    set.binary_search(&number).map(|at| set.remove(at)).is_ok()
}

pub(super) fn contains(set: &[u32], number: u32) -> bool {
    set.binary_search(&number).is_ok()
}

/// A configuration dominates an otherwise equal one whose `used` is a superset of its own: it can still apply
/// those operations, but need not.
#[derive(Clone, Debug)]
pub(super) struct Configurations<S> {
    by_state: HashMap<(Shared<S>, Vec<u32>), Vec<Used>, FixedState>,
    len: usize,
}

#[derive(Clone, Debug)]
struct Used {
    used: Vec<u32>,
    by: Option<u32>,
}

impl<S: Eq> Configurations<S> {
    pub fn new() -> Self {
        Configurations { by_state: HashMap::default(), len: 0 }
    }

    /// Returns false if an existing configuration dominates this one.
    pub fn insert(&mut self, configuration: Configuration<S>) -> bool {
        let Configuration { state, done, used, by } = configuration;
        let kept = self.by_state.entry((state, done)).or_default();
        if kept.iter().any(|other| is_subset(&other.used, &used)) {
            return false;
        }
        let before = kept.len();
        kept.retain(|other| !is_subset(&used, &other.used));
        self.len -= before - kept.len();
        kept.push(Used { used, by });
        self.len += 1;
        true
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn into_vec(self) -> Vec<Configuration<S>> {
        let mut all = Vec::with_capacity(self.len);
        for ((state, done), kept) in self.by_state {
            for Used { used, by } in kept {
                all.push(Configuration { state: state.clone(), done: done.clone(), used, by });
            }
        }
        all
    }
}

fn is_subset(small: &[u32], large: &[u32]) -> bool {
    small.len() <= large.len() && small.iter().all(|number| contains(large, *number))
}
