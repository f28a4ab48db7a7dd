//! Top-k evaluation of a keyword search: most matching keywords first, then newest first.
//!
//! Segments are visited newest first. Once the page is full, an older item can enter it only by matching more
//! keywords than its last entry. That threshold prunes the set operations, and ends the search when no item can
//! reach it. The worst case is a bounded number of operations on each segment.

use std::borrow::Cow;
use std::mem::take;

use agora_proto::limits::KEYWORDS;

use super::offsets::Offsets;
use super::posting::{Posting, descending, prefetch_newest, segments};

/// A position in the results, which are in descending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Match {
    /// The number of matching keywords, or the rank in a text search.
    pub matched: u32,
    pub created: u64,
}

impl Match {
    /// The cursor of the first page.
    pub const START: Match = Match { matched: u32::MAX, created: u64::MAX };

    /// Results of rank `matched`, at most this cursor's, follow it if created before the returned number.
    pub fn bound(self, matched: u32) -> u64 {
        if matched == self.matched { self.created } else { u64::MAX }
    }
}

/// The first `limit` matches that follow `after`, for at most [`KEYWORDS`] lists.
pub fn top_k(category: Option<&Posting>, lists: &[&Posting], after: Match, limit: usize) -> Vec<Match> {
    let highest = lists.len().min(after.matched as usize);
    let (mut page, mut sets, mut threshold) = (Vec::new(), Vec::new(), 1);
    if lists.len() > 1 || category.is_some() {
        prefetch_newest(lists.iter().copied().chain(category));
    }
    for segment in segments(lists) {
        if threshold > highest {
            break;
        }
        sets.clear();
        sets.extend(lists.iter().map(|list| list.segment(segment)));
        if let Some(category) = category.map(|list| list.segment(segment)) {
            sets.iter_mut().for_each(|set| *set = Cow::Owned(set.intersection(&category)));
        }
        sets.retain(|set| !set.is_empty());
        if sets.len() < threshold {
            continue;
        }
        sets.sort_unstable_by_key(|set| set.len());
        let at_least = overlaps(&sets, threshold.max(2));

        let mut count = highest;
        while count >= threshold {
            // Single matches come from each set in turn, which saves computing the union of all.
            let overlap = [Cow::Borrowed(&*at_least[count])];
            for set in if count == 1 { &sets[..] } else { &overlap } {
                let (exact, matched) = (set.difference(&at_least[count + 1]), count as u32);
                let newest = descending(segment, &exact, after.bound(matched)).take(limit);
                page.extend(newest.map(|created| Match { matched, created }));
            }
            page.sort_by(|a, b| b.cmp(a));
            page.truncate(limit);
            threshold = page.get(limit - 1).map_or(1, |last| last.matched as usize + 1);
            count -= 1;
        }
    }
    page
}

/// Entry `n` holds the members of at least `n` sets. Entries below `threshold` are incomplete.
fn overlaps<'a>(sets: &'a [Cow<'_, Offsets>], threshold: usize) -> [Cow<'a, Offsets>; KEYWORDS + 2] {
    let mut at_least: [Cow<'_, Offsets>; KEYWORDS + 2] = Default::default();
    for (seen, set) in sets.iter().enumerate() {
        // A lower count cannot reach the threshold with the sets that remain.
        let lowest = threshold.saturating_sub(sets.len() - seen - 1).max(1);
        for count in (lowest..=seen + 1).rev() {
            let promoted = match count {
                1 => Cow::Borrowed(&**set),
                _ => Cow::Owned(at_least[count - 1].intersection(set)),
            };
            at_least[count] = Offsets::union([take(&mut at_least[count]), promoted]);
        }
    }
    at_least
}
