//! Finds the few members that short lists have in common, without comparing the lists.
//!
//! Each member of one list sets its bit in a bitmap, where the members of another one look for it. The bitmap is small enough to stay
//! in the processor's nearest cache. It has a bit for each place in a chunk: so of lists over several chunks a member gets through, too,
//! that shares only its place with another one, and has to be looked up. None that is in both lists is ever held back.

use smallvec::SmallVec;

use super::members::{Members, WORDS, Words, has, set, word};
use super::posting::Posting;

/// Whole lists are sieved if they have no more members than this together. Then fewer than a hundred get through by chance.
const RARE: usize = 3072;
/// If more get through, the words go together: a walk from the newest on soon has enough of them.
const THROUGH_MAX: usize = 128;

/// A bitmap that is empty between its uses. It takes lists that are not kept as bitmaps.
pub struct Sieve(Words);

impl Default for Sieve {
    fn default() -> Self {
        Sieve([0; WORDS])
    }
}

impl Sieve {
    /// Adds those of a chunk's members in the lists that are among these.
    pub fn in_one_of(&mut self, these: Members<'_>, lists: &[Members<'_>], found: &mut Vec<u16>) {
        set(&mut self.0, sorted(&these));
        for list in lists.iter().map(sorted) {
            self.sift(list, |at| found.push(list[at]));
        }
        self.clear(sorted(&these));
    }

    /// Adds those of a chunk's members that are in more than one of the lists.
    pub fn in_several(&mut self, lists: &[Members<'_>], found: &mut Vec<u16>) {
        for pair in lists.windows(2) {
            // Each is held against all before it.
            set(&mut self.0, sorted(&pair[0]));
            let list = sorted(&pair[1]);
            self.sift(list, |at| found.push(list[at]));
        }
        lists.iter().rev().skip(1).for_each(|list| self.clear(sorted(list)));
    }

    /// The members that are in more than one of these whole lists, in one pass over each, which saves what each chunk would cost by
    /// itself. None: they are too long for that, or have too many in common.
    pub fn in_several_rare(&mut self, lists: &[&Posting]) -> Option<Vec<u64>> {
        if lists.iter().try_fold(0, |sum, list| Some(sum + list.all_packed()?.len()))? > RARE {
            return None;
        }
        // Each with the number of the lists that it was held against.
        let mut through = SmallVec::<[(u64, usize); 16]>::new();
        for (before, pair) in (1..).zip(lists.windows(2)) {
            set(&mut self.0, pair[0].all_packed().unwrap_or_default());
            let mut packed_at = pair[1].packed_at();
            self.sift(pair[1].all_packed().unwrap_or_default(), |at| through.push((packed_at(at), before)));
        }
        self.0.fill(0);
        let is_shared =
            |(created, before): &&(u64, usize)| lists[..*before].iter().any(|list| list.contains(*created));
        (through.len() <= THROUGH_MAX)
            .then(|| through.iter().filter(is_shared).map(|(created, _)| *created).collect())
    }

    /// Tells the indexes of those whose bits are set, in ascending order.
    fn sift(&self, lows: &[u16], mut found: impl FnMut(usize)) {
        let mut rest = lows.iter();
        while rest.any(|low| has(&self.0, *low)) {
            found(lows.len() - rest.len() - 1);
        }
    }

    fn clear(&mut self, lows: &[u16]) {
        lows.iter().for_each(|low| self.0[word(*low)] = 0);
    }
}

fn sorted<'a>(list: &Members<'a>) -> &'a [u16] {
    list.sorted().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::super::members::CHUNK;
    use super::super::posting::Tag;
    use super::*;

    #[test]
    fn of_a_chunk_just_what_lists_share_gets_through_and_nothing_is_left_behind() {
        let (mut sieve, mut found) = (Sieve::default(), Vec::new());
        let lists = [&[1, 70, 900][..], &[], &[2, 70], &[2, 3, 900]].map(Members::Sorted);
        sieve.in_several(&lists, &mut found);
        assert_eq!(std::mem::take(&mut found), [70, 2, 900]);
        sieve.in_one_of(Members::Sorted(&[3, 4]), &lists, &mut found);
        assert_eq!(found, [3]);
        assert_eq!(sieve.0, [0; WORDS]);
    }

    #[test]
    fn whole_lists_are_sieved_only_if_they_are_rare() {
        let list = |members: &[u64]| Posting::of(members.iter().map(|at| (*at, Tag::of(0))).collect());
        let (mut sieve, one) = (Sieve::default(), list(&[1, 5, CHUNK + 7]));
        let found = sieve.in_several_rare(&[&one, &list(&[2, CHUNK + 7, 3 * CHUNK + 5])]);
        assert_eq!(found, Some(vec![CHUNK + 7]));
        assert_eq!(sieve.0, [0; WORDS]);
        for (members, step) in [(200, 1), (RARE as u64, CHUNK / 64)] {
            let other = list(&(0..members).map(|at| at * step).collect::<Vec<_>>());
            assert_eq!(sieve.in_several_rare(&[&one, &other]), None);
        }
        let twin = list(&(0..=THROUGH_MAX as u64).map(|at| at * CHUNK / 2).collect::<Vec<_>>());
        assert_eq!((sieve.in_several_rare(&[&twin, &twin]), sieve.0), (None, [0; WORDS]));
    }
}
