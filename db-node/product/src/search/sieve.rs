//! Finds the few members that short lists may have in common, without comparing the lists.
//!
//! Each member of one list leaves a mark in a table, where the members of another one look for it. The table is small enough to stay
//! in the processor's nearest cache, and is never cleared: each use has another mark. So now and then a member gets through that
//! shares only its place in the table, or an old mark, with another one. None that is in both lists is ever held back.

use super::members::Members;

const PLACES: usize = 1 << 14;

/// A table of marks. It takes lists that are not kept as bitmaps.
pub struct Sieve {
    marks: [u8; PLACES],
    mark: u8,
}

impl Default for Sieve {
    fn default() -> Self {
        Sieve { marks: [0; PLACES], mark: 0 }
    }
}

impl Sieve {
    /// Adds the members of the lists that may be among these.
    pub fn in_one_of(&mut self, these: Members<'_>, lists: &[Members<'_>], candidates: &mut Vec<u16>) {
        self.mark = self.mark % u8::MAX + 1;
        self.put(these);
        lists.iter().for_each(|list| self.sift(*list, candidates));
    }

    /// Adds the members that may be in more than one of the lists.
    pub fn in_several(&mut self, lists: &[Members<'_>], candidates: &mut Vec<u16>) {
        self.mark = self.mark % u8::MAX + 1;
        for pair in lists.windows(2) {
            // Each is held against all before it.
            self.put(pair[0]);
            self.sift(pair[1], candidates);
        }
    }

    fn put(&mut self, list: Members<'_>) {
        let mark = self.mark;
        for low in list.sorted().unwrap_or_default() {
            self.marks[usize::from(*low) % PLACES] = mark;
        }
    }

    fn sift(&self, list: Members<'_>, candidates: &mut Vec<u16>) {
        let is_marked = |low: &&u16| self.marks[usize::from(**low) % PLACES] == self.mark;
        // Hardly any is: to ask for several at once saves most of the branches.
        let (eights, rest) = list.sorted().unwrap_or_default().as_chunks::<8>();
        for eight in eights {
            if eight.iter().any(|low| is_marked(&low)) {
                candidates.extend(eight.iter().filter(is_marked));
            }
        }
        candidates.extend(rest.iter().filter(is_marked));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_lists_share_gets_through_however_often_it_is_used_and_little_else() {
        let (mut sieve, mut others) = (Sieve::default(), 0);
        for shared in 0..1000 {
            let list = |step: u16| {
                let mut list: Vec<_> =
                    (1..=20).map(|at| 1000 + shared * 7 + at * step).chain([shared]).collect();
                list.sort_unstable();
                list
            };
            let (one, other, mut candidates) = (list(101), list(103), Vec::new());
            sieve.in_several(
                &[Members::Sorted(&one), Members::Sorted(&[]), Members::Sorted(&other)],
                &mut candidates,
            );
            assert!(candidates.contains(&shared));
            others += candidates.len() - 1;
        }
        assert!(others < 1000, "{others} of 20,000");
    }
}
