//! A posting list: the creation numbers of the items that have one thing in common, in chunks.
//!
//! Most lists have few members in each chunk. Those are packed into one array, chunk behind chunk, so that a search waits for memory
//! once for a list, and not once for each of its chunks. A chunk with more has an array or a bitmap of its own, which clones share
//! until one of them changes it.
//!
//! A packed member has a tag, which tells of its category. So the few of a rare word's items that are of one category are found
//! without a look at the others that this category has.

use std::ops::Range;
use std::sync::Arc;

use agora_machine::{Record, prefetch};

use super::members::{CHUNK, Members, WORDS, Words, bit, has, set, word};

/// Of a chunk so many members are packed at most. So what a change moves, and a clone copies, is at most 8 KiB of a list for each
/// million items ever registered.
const PACKED_MAX: usize = 128;
/// Above this an array takes more memory than a bitmap.
const SORTED_MAX: usize = 4096;
/// A form is given up only well below where it was taken, so that a chunk at the edge doesn't change back and forth.
const SORTED_MIN: usize = 96;
pub const BITS_MIN: usize = 3072;
/// So many chunks are fetched ahead: those of the last two million items.
const PREFETCHED: usize = 32;
const TAGS_AT_ONCE: usize = 32;

/// A member's category, or the low bits of a large one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag(u16);

impl Tag {
    /// Categories from here on share their tags.
    const SHARED: u16 = 1 << 15;

    pub fn of(category: u32) -> Tag {
        Tag(u16::try_from(category).unwrap_or(category as u16 | Tag::SHARED))
    }

    /// Whether only one category has it.
    pub fn is_exact(self) -> bool {
        self.0 < Tag::SHARED
    }
}

#[derive(Clone, Debug)]
struct Chunk {
    /// The creation number divided by the chunk's size.
    base: u64,
    len: usize,
    kept: Kept,
}

/// Where a chunk's members are.
#[derive(Clone, Debug)]
enum Kept {
    Packed,
    Sorted(Arc<Vec<u16>>),
    Bits(Arc<Words>),
}

impl Chunk {
    /// How much of the packed array is this chunk's.
    fn packed_len(&self) -> usize {
        if matches!(self.kept, Kept::Packed) { self.len } else { 0 }
    }

    /// Its members, given its part of the packed array.
    fn members<'a>(&'a self, packed: &'a [u16]) -> Members<'a> {
        match &self.kept {
            Kept::Packed => Members::Sorted(packed),
            Kept::Sorted(values) => Members::Sorted(values),
            Kept::Bits(words) => Members::Bits { len: self.len, words },
        }
    }
}

/// A set of creation numbers.
#[derive(Clone, Debug, Default)]
pub struct Posting {
    /// Ascending by base; none is empty.
    chunks: Vec<Chunk>,
    /// The members of the chunks that are packed, in the order of their creation.
    packed: Vec<u16>,
    /// One for each of those.
    tags: Vec<Tag>,
}

/// A creation number as its chunk's base and its place there.
pub fn split(created: u64) -> (u64, u16) {
    // The remainder is below 2^16.
    (created / CHUNK, (created % CHUNK) as u16)
}

/// The creation number of a place in a chunk.
pub fn join(base: u64, low: u16) -> u64 {
    base * CHUNK + u64::from(low)
}

/// Where a member is among these, or would be.
fn place_in(sorted: &[u16], low: u16) -> Result<usize, usize> {
    match sorted.last() {
        // New items are the newest: most go to the end.
        Some(last) if *last < low => Err(sorted.len()),
        _ => sorted.binary_search(&low),
    }
}

fn last<T>(all: &[T], most: usize) -> &[T] {
    &all[all.len().saturating_sub(most)..]
}

impl Posting {
    /// Of these creation numbers, in any order.
    pub fn of(mut members: Vec<(u64, Tag)>) -> Posting {
        members.sort_unstable_by_key(|(created, _)| *created);
        members.dedup_by_key(|(created, _)| *created);
        Posting::of_ascending(members)
    }

    /// Of these creation numbers, each of which is greater than the one before.
    pub fn of_ascending(members: impl IntoIterator<Item = (u64, Tag)>) -> Posting {
        let (mut posting, mut members) = (Posting::default(), members.into_iter().peekable());
        let (expected, _) = members.size_hint();
        posting.packed.reserve_exact(expected.min(PREFETCHED * PACKED_MAX));
        posting.tags.reserve_exact(expected.min(PREFETCHED * PACKED_MAX));
        while let Some((base, _)) = members.peek().map(|(created, _)| split(*created)) {
            let before = posting.packed.len();
            while let Some((created, tag)) = members.next_if(|(created, _)| split(*created).0 == base) {
                posting.packed.push(split(created).1);
                posting.tags.push(tag);
            }
            posting.chunks.push(Chunk { base, len: posting.packed.len() - before, kept: Kept::Packed });
            posting.fit(posting.chunks.len() - 1);
        }
        posting
    }

    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub fn contains(&self, created: u64) -> bool {
        let (base, low) = split(created);
        self.place(base).is_ok_and(|at| self.chunks[at].members(&self.packed[self.range(at)]).contains(low))
    }

    pub fn insert(&mut self, created: u64, tag: Tag) {
        let (base, low) = split(created);
        let at = self.place(base).unwrap_or_else(|at| {
            self.chunks.insert(at, Chunk { base, len: 0, kept: Kept::Packed });
            at
        });
        let range = self.range(at);
        match &mut self.chunks[at].kept {
            Kept::Packed => match place_in(&self.packed[range.clone()], low) {
                Ok(_) => return,
                Err(place) => {
                    self.packed.insert(range.start + place, low);
                    self.tags.insert(range.start + place, tag);
                }
            },
            Kept::Sorted(values) => match place_in(values, low) {
                Ok(_) => return,
                Err(place) => Arc::make_mut(values).insert(place, low),
            },
            Kept::Bits(words) if has(words, low) => return,
            Kept::Bits(words) => Arc::make_mut(words)[word(low)] |= bit(low),
        }
        self.chunks[at].len += 1;
        self.fit(at);
    }

    /// `tag_of` tells the tags of other members, should they be packed again.
    pub fn remove(&mut self, created: u64, tag_of: impl Fn(u64) -> Tag) {
        let (base, low) = split(created);
        let Ok(at) = self.place(base) else { return };
        let range = self.range(at);
        match &mut self.chunks[at].kept {
            Kept::Packed => match place_in(&self.packed[range.clone()], low) {
                Ok(place) => {
                    self.packed.remove(range.start + place);
                    self.tags.remove(range.start + place);
                }
                Err(_) => return,
            },
            Kept::Sorted(values) => match place_in(values, low) {
                Ok(place) => drop(Arc::make_mut(values).remove(place)),
                Err(_) => return,
            },
            Kept::Bits(words) if !has(words, low) => return,
            Kept::Bits(words) => Arc::make_mut(words)[word(low)] &= !bit(low),
        }
        self.chunks[at].len -= 1;
        self.fit(at);
        if self.tags.len() < self.packed.len() {
            let tags = self.packed[self.range(at)].iter().map(|low| tag_of(join(base, *low)));
            self.tags.splice(range.start..range.start, tags);
        }
    }

    /// Gives a chunk the form that suits the number of its members. One that is packed again lacks its tags then.
    fn fit(&mut self, at: usize) {
        let chunk = &self.chunks[at];
        let suits = match chunk.kept {
            Kept::Packed => 1..=PACKED_MAX,
            Kept::Sorted(_) => SORTED_MIN..=SORTED_MAX,
            Kept::Bits(_) => BITS_MIN..=usize::MAX,
        };
        if suits.contains(&chunk.len) {
            return;
        }
        let (range, mut lows) = (self.range(at), Vec::with_capacity(chunk.len));
        chunk.members(&self.packed[range.clone()]).descend(None, |low| {
            lows.push(low);
            true
        });
        lows.reverse();
        self.packed.drain(range.clone());
        self.tags.drain(range.clone());
        if lows.is_empty() {
            self.chunks.remove(at);
        } else if lows.len() <= PACKED_MAX {
            self.packed.splice(range.start..range.start, lows);
            self.chunks[at].kept = Kept::Packed;
        } else if lows.len() <= SORTED_MAX {
            self.chunks[at].kept = Kept::Sorted(Arc::new(lows));
        } else {
            let mut words = [0; WORDS];
            set(&mut words, &lows);
            self.chunks[at].kept = Kept::Bits(Arc::new(words));
        }
        self.packed.shrink_to(2 * self.packed.len());
        self.tags.shrink_to(2 * self.tags.len());
    }

    fn place(&self, base: u64) -> Result<usize, usize> {
        match self.chunks.last() {
            Some(last) if last.base < base => Err(self.chunks.len()),
            Some(last) if last.base == base => Ok(self.chunks.len() - 1),
            _ => self.chunks.binary_search_by_key(&base, |chunk| chunk.base),
        }
    }

    /// Where a chunk's members are in the packed array, or would be.
    fn range(&self, at: usize) -> Range<usize> {
        let end = self.packed.len() - self.chunks[at + 1..].iter().map(Chunk::packed_len).sum::<usize>();
        end - self.chunks[at].packed_len()..end
    }

    /// All members, the newest first, under a key.
    pub fn record(&self, key: &[u8]) -> Record {
        let mut members = Vec::new();
        self.descend(None, |created| {
            members.extend_from_slice(&created.to_be_bytes());
            true
        });
        Record { key: key.to_vec().into(), value: members.into() }
    }

    /// The packed members whose tags are not what they should be. Which members have tags depends on the list's history; that none has a
    /// wrong one does not.
    pub fn mistagged(&self, tag_of: impl Fn(u64) -> Option<Tag>) -> impl Iterator<Item = u64> {
        let bases = self.chunks.iter().flat_map(|chunk| std::iter::repeat_n(chunk.base, chunk.packed_len()));
        let members = bases.zip(&self.packed).map(|(base, low)| join(base, *low)).enumerate();
        members
            .filter(move |(at, created)| self.tags.get(*at).copied() != tag_of(*created))
            .map(|(_, created)| created)
    }

    /// Calls `visit` for each number below `before`, from the highest on, until it returns false.
    pub fn descend(&self, before: Option<u64>, mut visit: impl FnMut(u64) -> bool) {
        let (start, low) = before.map_or((u64::MAX, None), |before| {
            let (base, low) = split(before);
            (base, Some(low))
        });
        for (base, members) in self.newest_first().skip_while(|(base, _)| *base > start) {
            let before = if base == start { low } else { None };
            if !members.descend(before, |low| visit(join(base, low))) {
                return;
            }
        }
    }

    /// The places of all members in their chunks, if all are packed.
    pub fn all_packed(&self) -> Option<&[u16]> {
        self.chunks.iter().all(|chunk| chunk.packed_len() > 0).then_some(&self.packed)
    }

    /// Tells which member is at an index of the packed ones. Indexes must be asked for in ascending order.
    pub fn packed_at(&self) -> impl FnMut(usize) -> u64 {
        let (mut chunks, mut base, mut end) = (self.chunks.iter(), 0, 0);
        move |at| {
            while end <= at
                && let Some(chunk) = chunks.next()
            {
                (base, end) = (chunk.base, end + chunk.packed_len());
            }
            join(base, self.packed[at])
        }
    }

    /// Adds the members that have this tag. False: it can't tell, or there are more than `most` then.
    pub fn tagged(&self, tag: Tag, most: usize, members: &mut Vec<u64>) -> bool {
        if self.all_packed().is_none() {
            return false;
        }
        let fits = |its: &Tag| *its == tag;
        let mut packed_at = self.packed_at();
        for (block, tags) in self.tags.chunks(TAGS_AT_ONCE).enumerate() {
            // Without a branch for each, so that all are compared at once.
            if !tags.iter().fold(false, |any, its| any | fits(its)) {
                continue;
            }
            for (at, _) in (block * TAGS_AT_ONCE..).zip(tags).filter(|(_, its)| fits(its)) {
                members.push(packed_at(at));
            }
            if members.len() > most {
                return false;
            }
        }
        true
    }

    /// Has the processor fetch the newest chunks, and the tags of their packed members.
    pub fn prefetch_tags(&self) {
        prefetch(last(&self.chunks, PREFETCHED));
        prefetch(last(&self.tags, PREFETCHED * PACKED_MAX));
    }

    /// Has the processor fetch the newest chunks, and those of their members that are packed.
    pub fn prefetch(&self) {
        prefetch(last(&self.chunks, PREFETCHED));
        prefetch(last(&self.packed, PREFETCHED * PACKED_MAX));
    }

    /// Its chunks, the newest first.
    pub fn newest_first(&self) -> NewestFirst<'_> {
        NewestFirst { chunks: &self.chunks, packed: &self.packed }
    }
}

/// Where a walk from the newest chunk to the oldest has come to. It gives each chunk's base and members.
pub struct NewestFirst<'a> {
    chunks: &'a [Chunk],
    packed: &'a [u16],
}

impl<'a> NewestFirst<'a> {
    /// The base of the chunk that comes next.
    pub fn base(&self) -> Option<u64> {
        self.chunks.last().map(|chunk| chunk.base)
    }

    /// The members of the chunk with this base, if there is one. Chunks must be asked for from the newest on.
    pub fn at(&mut self, base: u64) -> Option<Members<'a>> {
        while self.base()? >= base {
            let (its_base, members) = self.next()?;
            if its_base == base {
                return Some(members);
            }
        }
        None
    }
}

impl<'a> Iterator for NewestFirst<'a> {
    type Item = (u64, Members<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let chunk = self.chunks.split_off_last()?;
        let packed = self.packed.split_off(self.packed.len() - chunk.packed_len()..)?;
        Some((chunk.base, chunk.members(packed)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn tag(created: u64) -> Tag {
        Tag::of(created as u32 % 10)
    }

    fn listed(posting: &Posting, before: Option<u64>, most: usize) -> Vec<u64> {
        let mut all = Vec::new();
        posting.descend(before, |created| {
            all.push(created);
            all.len() < most
        });
        all
    }

    #[test]
    fn walks_down_through_chunks_from_any_place() {
        let numbers = [1, 5, CHUNK - 1, CHUNK, CHUNK + 1, 7 * CHUNK + 3];
        let mut posting = Posting::default();
        // In an order that opens chunks at the front, in the middle and at the end.
        for created in [3, 0, 5, 1, 4, 2].map(|at: usize| numbers[at]) {
            posting.insert(created, tag(created));
        }
        for before in [0, 1, 2, CHUNK - 1, CHUNK, CHUNK + 1, 3 * CHUNK, 7 * CHUNK + 3, u64::MAX] {
            let expected: Vec<u64> = numbers.into_iter().rev().filter(|created| *created < before).collect();
            assert_eq!(listed(&posting, Some(before), 100), expected);
        }
        assert_eq!(listed(&posting, None, 2), [7 * CHUNK + 3, CHUNK + 1]);
    }

    #[test]
    fn chunks_without_members_are_dropped() {
        let mut posting = Posting::default();
        posting.insert(9 * CHUNK, tag(9 * CHUNK));
        posting.insert(9, tag(9));
        posting.remove(9 * CHUNK, tag);
        posting.remove(8 * CHUNK, tag);
        assert_eq!(listed(&posting, None, 9), [9]);
        posting.remove(9, tag);
        assert!(posting.is_empty());
    }

    #[test]
    fn a_walk_skips_what_others_do_not_have() {
        let mut posting = Posting::default();
        [0, 2, 5].iter().for_each(|base| posting.insert(base * CHUNK, tag(base * CHUNK)));
        let mut walk = posting.newest_first();
        assert_eq!(walk.base(), Some(5));
        assert!(walk.at(4).is_none());
        assert_eq!(walk.base(), Some(2));
        assert!(walk.at(2).is_some());
        assert!(walk.at(1).is_none());
        assert!(walk.at(0).is_some());
        assert_eq!(walk.base(), None);
    }

    #[test]
    fn a_clone_does_not_see_later_changes() {
        let mut posting =
            Posting::of((0..5000).chain([CHUNK]).map(|created| (created, tag(created))).collect());
        let clone = posting.clone();
        posting.remove(4999, tag);
        posting.remove(CHUNK, tag);
        assert_eq!((listed(&clone, None, 2), listed(&posting, None, 1)), (vec![CHUNK, 4999], vec![4998]));
    }

    #[test]
    fn tags_stay_with_their_members_and_come_back_when_those_are_packed_again() {
        let tagged = |posting: &Posting, most| {
            let mut members = Vec::new();
            posting.tagged(Tag::of(3), most, &mut members).then_some(members)
        };
        let mut posting = Posting::of([3, 4, 200_003].map(|created| (created, tag(created))).to_vec());
        let between = 100_000..100_000 + PACKED_MAX as u64 + 1;
        between.clone().rev().take(20).for_each(|created| posting.insert(created, tag(created)));
        posting.remove(100_113, tag);
        assert_eq!(tagged(&posting, 3), Some(vec![3, 100_123, 200_003]));
        assert_eq!(tagged(&posting, 2), None, "too many");
        between.clone().for_each(|created| posting.insert(created, tag(created)));
        assert_eq!(tagged(&posting, usize::MAX), None, "a chunk that is not packed has no tags");
        between.clone().skip(5).for_each(|created| posting.remove(created, tag));
        assert_eq!(tagged(&posting, 9), Some(vec![3, 100_003, 200_003]));
    }

    fn assert_equal(posting: &Posting, model: &BTreeSet<u64>, before: u64) {
        assert!(listed(posting, None, usize::MAX).iter().eq(model.iter().rev()));
        assert!(listed(posting, Some(before), usize::MAX).iter().eq(model.range(..before).rev()));
        assert!(
            model
                .iter()
                .step_by(7)
                .all(|at| posting.contains(*at) && posting.contains(at + 1) == model.contains(&(at + 1)))
        );
        let packed =
            posting.chunks.iter().flat_map(|chunk| std::iter::repeat_n(chunk.base, chunk.packed_len()));
        assert!(
            packed
                .zip(&posting.packed)
                .map(|(base, low)| tag(join(base, *low)))
                .eq(posting.tags.iter().copied())
        );
        for (base, members) in posting.newest_first() {
            let lows: Vec<u16> =
                model.range(join(base, 0)..join(base + 1, 0)).map(|at| split(*at).1).collect();
            let mut scratch = [7; WORDS];
            let words = members.words(&mut scratch);
            assert_eq!(members.len(), lows.len());
            assert_eq!(words.iter().map(|word| word.count_ones() as usize).sum::<usize>(), lows.len());
            assert!(lows.iter().all(|low| members.contains(*low) && has(words, *low)));
            assert!(if members.sorted().is_some() {
                lows.len() <= SORTED_MAX
            } else {
                lows.len() >= BITS_MIN
            });
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// Neighbouring chunks grow and shrink through all three forms, in any order.
        #[test]
        fn is_a_set_in_every_form(
            seed: u64,
            before in 0..3 * CHUNK,
            sizes in prop::collection::vec((0..3_u64, prop::sample::select(&[0, 1, 95, 110, 128, 129, 3071, 3500, 4096, 4097][..])), 12),
        ) {
            let (mut posting, mut model) = (Posting::default(), BTreeSet::new());
            let mut random = seed | 1;
            let mut next = || { random ^= random << 13; random ^= random >> 7; random ^= random << 17; random as u16 };
            for (base, size) in sizes {
                let chunk = join(base, 0)..join(base + 1, 0);
                let mut len = model.range(chunk.clone()).count();
                while len < size {
                    let created = join(base, next());
                    posting.insert(created, tag(created));
                    posting.insert(created, tag(created));
                    len += usize::from(model.insert(created));
                }
                while len > size {
                    let from = model.range(join(base, next())..chunk.end);
                    let created = *from.chain(model.range(chunk.clone())).next().unwrap();
                    posting.remove(created, tag);
                    posting.remove(created, tag);
                    len -= usize::from(model.remove(&created));
                }
                assert_equal(&posting, &model, before);
            }
        }
    }
}
