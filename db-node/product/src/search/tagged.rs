//! The best matches of rare keywords within a category, by the tags of their posting lists.
//!
//! Of such lists hardly any member is of the category. To find those that are takes one pass over the tags; to meet the
//! category's own list, chunk by chunk, would take several times as long.

use std::cmp::Reverse;

use super::posting::{Posting, Tag};
use super::ranked::Match;

/// Most members that are picked one by one.
const CANDIDATES_MAX: usize = 64;

/// The first `most` matches behind `after` that are in the category with this tag. None: a keyword is too common for that.
pub fn best(
    tag: Tag,
    is_of_category: impl Fn(u64) -> bool,
    lists: &[&Posting],
    after: Option<Match>,
    most: usize,
) -> Option<Vec<Match>> {
    let mut candidates = Vec::new();
    if !lists.iter().all(|list| list.tagged(tag, CANDIDATES_MAX, &mut candidates)) {
        return None;
    }
    candidates.sort_unstable();
    let place = |found: &Match| Reverse((found.matched, found.created));
    // An item of the category is a candidate once for each list that has it.
    let found =
        candidates.chunk_by(u64::eq).map(|same| Match { matched: same.len() as u32, created: same[0] });
    let found = found.filter(|found| tag.is_exact() || is_of_category(found.created));
    let mut matches: Vec<_> =
        found.filter(|found| after.is_none_or(|after| place(found) > place(&after))).collect();
    matches.sort_unstable_by_key(place);
    matches.truncate(most);
    Some(matches)
}
