//! Posting lists: sets of creation numbers.
//!
//! A list has one set per segment of consecutive numbers. A query evaluates segments newest first and stops
//! once its page is final, and a write after a snapshot copies one segment instead of the whole list.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use agora_machine::{prefetch, steps};
use smallvec::SmallVec;

use super::offsets::{Offsets, SEGMENT};

const SHORT_MAX: usize = 256;
/// About two million items.
const PREFETCHED_SEGMENTS: usize = 16;

#[derive(Clone, Debug)]
pub enum Posting {
    /// Sorted. Most words are rare, and each segment's set takes two allocations.
    Short(SmallVec<[u64; 1]>),
    /// Sorted by segment. No set is empty.
    Long(Vec<(u64, Arc<Offsets>)>),
}

impl Default for Posting {
    fn default() -> Self {
        Posting::Short(SmallVec::new())
    }
}

impl Posting {
    /// `numbers` must be strictly ascending.
    pub(crate) fn from_sorted(numbers: &[u64]) -> Self {
        if numbers.len() <= SHORT_MAX {
            return Posting::Short(numbers.into());
        }
        let set = |run: &[u64]| Arc::new(Offsets::from_sorted(run.iter().copied().map(offset).collect()));
        let runs = numbers.chunk_by(|a, b| a / SEGMENT == b / SEGMENT);
        Posting::Long(runs.map(|run| (run[0] / SEGMENT, set(run))).collect())
    }

    /// `numbers` may repeat.
    pub(crate) fn from_unsorted(numbers: impl IntoIterator<Item = u64>) -> Self {
        let mut segments = BTreeMap::<_, Vec<_>>::new();
        numbers
            .into_iter()
            .for_each(|created| segments.entry(created / SEGMENT).or_default().push(offset(created)));
        Posting::Long(
            segments.into_iter().map(|(at, set)| (at, Arc::new(Offsets::from_unsorted(set)))).collect(),
        )
    }

    pub fn insert(&mut self, created: u64) {
        match self {
            Posting::Short(numbers) => {
                if numbers.last() < Some(&created) {
                    numbers.push(created);
                } else if let Err(at) = numbers.binary_search(&created) {
                    numbers.insert(at, created);
                }
                if numbers.len() > SHORT_MAX {
                    *self = Posting::from_sorted(numbers);
                }
            }
            Posting::Long(sets) => {
                let at = position(sets, created / SEGMENT).unwrap_or_else(|at| {
                    sets.insert(at, (created / SEGMENT, Arc::default()));
                    at
                });
                Arc::make_mut(&mut sets[at].1).insert(offset(created));
            }
        }
    }

    /// Returns whether the list is empty afterwards.
    pub fn remove(&mut self, created: u64) -> bool {
        match self {
            Posting::Short(numbers) => numbers.retain(|other| *other != created),
            Posting::Long(sets) => {
                if let Ok(at) = position(sets, created / SEGMENT) {
                    Arc::make_mut(&mut sets[at].1).remove(offset(created));
                    if sets[at].1.is_empty() {
                        sets.remove(at);
                    }
                }
            }
        }
        self.segment_before(u64::MAX).is_none()
    }

    pub fn len(&self) -> u64 {
        match self {
            Posting::Short(numbers) => numbers.len() as u64,
            Posting::Long(sets) => sets.iter().map(|(_, set)| set.len() as u64).sum(),
        }
    }

    pub fn contains(&self, created: u64) -> bool {
        self.segment(created / SEGMENT).contains(offset(created))
    }

    /// The newest non-empty segment below `end`.
    fn segment_before(&self, end: u64) -> Option<u64> {
        match self {
            Posting::Short(numbers) => numbers.iter().map(|n| n / SEGMENT).rfind(|segment| *segment < end),
            Posting::Long(sets) => sets.iter().map(|entry| entry.0).rfind(|segment| *segment < end),
        }
    }

    pub fn segment(&self, segment: u64) -> Cow<'_, Offsets> {
        steps::count(1);
        match self {
            Posting::Short(numbers) => {
                Cow::Owned(Offsets::from_sorted(offsets_in(numbers, segment).collect()))
            }
            Posting::Long(sets) => {
                position(sets, segment).map_or_else(|_| Cow::default(), |at| Cow::Borrowed(&*sets[at].1))
            }
        }
    }

    /// Up to `limit` numbers below `before`, descending.
    pub fn newest(&self, before: u64, limit: usize) -> Vec<u64> {
        let mut newest = Vec::new();
        for segment in segments(&[self]) {
            newest.extend(descending(segment, &self.segment(segment), before).take(limit - newest.len()));
            if newest.len() == limit {
                break;
            }
        }
        newest
    }
}

fn offset(created: u64) -> u32 {
    (created % SEGMENT) as u32
}

fn position(sets: &[(u64, Arc<Offsets>)], segment: u64) -> Result<usize, usize> {
    sets.binary_search_by_key(&segment, |entry| entry.0)
}

fn offsets_in(sorted: &[u64], segment: u64) -> impl Iterator<Item = u32> {
    let start = sorted.partition_point(|n| n / SEGMENT < segment);
    sorted[start..].iter().copied().take_while(move |n| n / SEGMENT == segment).map(offset)
}

/// Prefetches the lists' newest arrays. Each is short and behind two pointers, so reading them in turn would
/// mostly wait for memory.
pub fn prefetch_newest<'a>(lists: impl Iterator<Item = &'a Posting> + Clone) {
    let newest = lists.map(|list| match list {
        Posting::Short(_) => &[],
        Posting::Long(sets) => &sets[sets.len().saturating_sub(PREFETCHED_SEGMENTS)..],
    });
    newest.clone().for_each(prefetch);
    newest.clone().flatten().for_each(|(_, set)| prefetch(&**set));
    for (_, set) in newest.flatten() {
        if let Offsets::Sparse(array) = &**set {
            prefetch(&array[..]);
        }
    }
}

/// The segments that any of the lists uses, newest first.
pub fn segments(lists: &[&Posting]) -> impl Iterator<Item = u64> {
    let next = |end: &u64| lists.iter().filter_map(|list| list.segment_before(*end)).max();
    std::iter::successors(next(&u64::MAX), next)
}

/// The creation numbers of `offsets` that are below `before`.
pub fn descending(segment: u64, offsets: &Offsets, before: u64) -> impl Iterator<Item = u64> {
    let start = segment * SEGMENT;
    let end = before.saturating_sub(start).min(SEGMENT) as u32;
    offsets.below(end).map(move |offset| start + u64::from(offset))
}

/// The union of the lists in one segment, optionally restricted to `within`.
pub fn union<'a>(lists: &[&'a Posting], segment: u64, within: Option<&Offsets>) -> Cow<'a, Offsets> {
    let sets = lists.iter().map(|list| list.segment(segment));
    Offsets::union(sets.map(|set| within.map(|within| Cow::Owned(set.intersection(within))).unwrap_or(set)))
}
