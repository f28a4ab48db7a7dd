//! A set of offsets within one segment: a sorted array while sparse, then a
//! [Roaring bitmap](https://roaringbitmap.org).
//!
//! Most searches intersect sparse sets. Roaring merges those, with a mispredicted branch at every other step,
//! which takes about twice as long as [`common`].

use std::borrow::Cow;

use roaring::{MultiOps, RoaringBitmap};

/// Creation numbers per segment. Every offset is below it.
pub const SEGMENT: u64 = 1 << 17;
/// A set that grows beyond this becomes a bitmap, and stays one.
const SPARSE_MAX: usize = 1024;
/// From this ratio of sizes, lookups in the larger set beat reading all of it.
const PROBE_RATIO: usize = 32;
/// So they do for a set this small, whatever the other's size.
const PROBES_MAX: usize = 8;
/// 32 bits for each member of the largest array.
const FILTER_WORDS: usize = SPARSE_MAX / 2;

#[derive(Clone, Debug)]
pub enum Offsets {
    /// Strictly ascending.
    Sparse(Vec<u32>),
    Dense(RoaringBitmap),
}

use Offsets::{Dense, Sparse};

impl Default for Offsets {
    fn default() -> Self {
        Sparse(Vec::new())
    }
}

impl Offsets {
    /// `offsets` must be strictly ascending.
    pub(crate) fn from_sorted(offsets: Vec<u32>) -> Self {
        debug_assert!(offsets.is_sorted_by(|a, b| a < b));
        if offsets.len() <= SPARSE_MAX { Sparse(offsets) } else { Offsets::from_unsorted(offsets) }
    }

    /// `offsets` may repeat.
    pub(crate) fn from_unsorted(mut offsets: Vec<u32>) -> Self {
        if offsets.len() > SPARSE_MAX {
            let mut bits = [0_u8; SEGMENT as usize / 8];
            for offset in offsets {
                bits[offset as usize / 8] |= 1 << (offset % 8);
            }
            return Dense(RoaringBitmap::from_lsb0_bytes(0, &bits));
        }
        offsets.sort_unstable();
        offsets.dedup();
        Sparse(offsets)
    }

    pub fn len(&self) -> usize {
        match self {
            Sparse(array) => array.len(),
            Dense(bitmap) => bitmap.len() as usize,
        }
    }

    pub fn is_empty(&self) -> bool {
        match self {
            Sparse(array) => array.is_empty(),
            Dense(bitmap) => bitmap.is_empty(),
        }
    }

    pub fn contains(&self, offset: u32) -> bool {
        match self {
            Sparse(array) => array.binary_search(&offset).is_ok(),
            Dense(bitmap) => bitmap.contains(offset),
        }
    }

    pub fn insert(&mut self, offset: u32) {
        match self {
            Sparse(array) => {
                if array.last() < Some(&offset) {
                    array.push(offset);
                } else if let Err(at) = array.binary_search(&offset) {
                    array.insert(at, offset);
                }
                if array.len() > SPARSE_MAX {
                    *self = Dense(array.iter().collect());
                }
            }
            Dense(bitmap) => _ = bitmap.insert(offset),
        }
    }

    pub fn remove(&mut self, offset: u32) {
        match self {
            Sparse(array) => _ = array.binary_search(&offset).map(|at| array.remove(at)),
            Dense(bitmap) => _ = bitmap.remove(offset),
        }
    }

    /// The offsets below `end`, descending.
    pub fn below(&self, end: u32) -> impl Iterator<Item = u32> {
        let (array, bitmap) = match self {
            Sparse(array) => (&array[..array.partition_point(|offset| *offset < end)], None),
            Dense(bitmap) => (&[][..], Some(bitmap.range(..end))),
        };
        array.iter().copied().chain(bitmap.into_iter().flatten()).rev()
    }

    pub fn intersection(&self, other: &Offsets) -> Offsets {
        let (small, large) = if self.len() <= other.len() { (self, other) } else { (other, self) };
        let is_probed = small.len() <= PROBES_MAX || small.len() * PROBE_RATIO <= large.len();
        match (small, large) {
            (Dense(a), Dense(b)) if !is_probed => Dense(a & b),
            (Sparse(a), Sparse(b)) if !is_probed => Sparse(common(a, b)),
            _ => small.filter(|offset| large.contains(offset)),
        }
    }

    pub fn difference(&self, other: &Offsets) -> Cow<'_, Offsets> {
        match self {
            _ if other.is_empty() => Cow::Borrowed(self),
            Sparse(_) => Cow::Owned(self.filter(|offset| !other.contains(offset))),
            Dense(bitmap) => Cow::Owned(Dense(bitmap - &*other.bitmap())),
        }
    }

    pub fn union<'a>(sets: impl IntoIterator<Item = Cow<'a, Offsets>>) -> Cow<'a, Offsets> {
        let mut sets: Vec<_> = sets.into_iter().filter(|set| !set.is_empty()).collect();
        if sets.len() <= 1 {
            return sets.pop().unwrap_or_default();
        }
        let (mut arrays, mut bitmaps) = (Vec::new(), Vec::new());
        for set in &sets {
            match &**set {
                Sparse(array) => arrays.extend_from_slice(array),
                Dense(bitmap) => bitmaps.push(bitmap),
            }
        }
        let of_arrays = Offsets::from_unsorted(arrays);
        let of_bitmaps = match bitmaps[..] {
            [] => return Cow::Owned(of_arrays),
            [a, b] => a | b,
            _ => bitmaps.union(),
        };
        Cow::Owned(Dense(of_bitmaps | &*of_arrays.bitmap()))
    }

    fn filter(&self, keep: impl Fn(u32) -> bool) -> Offsets {
        Offsets::from_sorted(match self {
            Sparse(array) => array.iter().copied().filter(|offset| keep(*offset)).collect(),
            Dense(bitmap) => bitmap.iter().filter(|offset| keep(*offset)).collect(),
        })
    }

    fn bitmap(&self) -> Cow<'_, RoaringBitmap> {
        match self {
            Sparse(array) => Cow::Owned(array.iter().collect()),
            Dense(bitmap) => Cow::Borrowed(bitmap),
        }
    }
}

/// The common elements of two ascending arrays. A bit filter of `a` rejects most of `b` without a mispredicted
/// branch, and is small enough to be cleared for each call.
fn common(a: &[u32], b: &[u32]) -> Vec<u32> {
    let mut filter = [0_u64; FILTER_WORDS];
    let word = |offset: u32| offset as usize / 64 % FILTER_WORDS;
    for offset in a {
        filter[word(*offset)] |= 1 << (offset % 64);
    }
    let candidates = b.iter().copied().filter(|offset| filter[word(*offset)] >> (offset % 64) & 1 == 1);
    candidates.filter(|offset| a.binary_search(offset).is_ok()).collect()
}
