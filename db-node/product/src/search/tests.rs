//! The walk over posting lists against counting: lists of every density, over several chunks, from any place on.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::members::CHUNK;
use super::posting::{Posting, Tag};
use super::ranked::{Match, best};
use super::scan::Scratch;
use super::{SearchIndex, tagged};
use crate::item::ItemKey;

/// Creation numbers are below this: two chunks and a bit, with a chunk that nothing is in.
const NUMBERS: u64 = 2 * CHUNK + 5_000;
const GAP: u64 = 7 * CHUNK;

/// Numbers that share a thing: one of `every`, from `start` on, in runs of `run`.
#[derive(Clone, Debug)]
struct Spread {
    every: u64,
    run: u64,
    start: u64,
}

impl Spread {
    fn numbers(&self) -> BTreeSet<u64> {
        let has = |number: &u64| {
            (number / self.run).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20 & 0xffff < 0xffff / self.every
        };
        let numbers = (self.start..NUMBERS).filter(has);
        // The upper part is behind the gap.
        numbers.map(|number| if number >= CHUNK { number + GAP } else { number }).collect()
    }
}

fn spread() -> impl Strategy<Value = Spread> {
    let every = prop_oneof![Just(1), 2..5_u64, 5..200_u64, 200..20_000_u64];
    let start = prop_oneof![Just(0), 0..NUMBERS, CHUNK - 10..CHUNK + 10];
    (every, prop_oneof![Just(1), Just(64), 1..5_000_u64], start).prop_map(|(every, run, start)| Spread {
        every,
        run,
        start,
    })
}

fn cursor() -> impl Strategy<Value = Option<Match>> {
    let near_chunks =
        prop_oneof![0..NUMBERS + GAP, CHUNK - 3..CHUNK + 3, GAP + CHUNK..GAP + CHUNK + 3, Just(u64::MAX)];
    prop::option::of((0..8_u32, near_chunks).prop_map(|(matched, created)| Match { matched, created }))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_list_that_is_made_in_one_go_is_as_one_that_has_grown(spread in spread()) {
        let (numbers, mut grown) = (spread.numbers(), Posting::default());
        numbers.iter().for_each(|number| grown.insert(*number, Tag::of(0)));
        let made = Posting::of(numbers.iter().rev().chain(numbers.first()).map(|number| (*number, Tag::of(0))).collect());
        prop_assert_eq!(made.record(b""), grown.record(b""));
    }
}

/// All matches in their order, by counting for each number which lists have it.
fn counted(category: Option<&BTreeSet<u64>>, lists: &[BTreeSet<u64>]) -> Vec<Match> {
    let mut counts: BTreeMap<u64, u32> = BTreeMap::new();
    for created in lists.iter().flatten() {
        *counts.entry(*created).or_default() += 1;
    }
    let all = counts.into_iter().map(|(created, matched)| Match { matched, created });
    let mut all: Vec<Match> =
        all.filter(|found| category.is_none_or(|category| category.contains(&found.created))).collect();
    all.sort_unstable_by_key(|found| Reverse((found.matched, found.created)));
    all
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_best_are_those_that_counting_finds(
        lists in prop::collection::vec(spread(), 1..=5),
        category in prop::option::of(spread()),
        cursors in prop::collection::vec(cursor(), 8),
        most in prop_oneof![Just(1_usize), 2..30_usize, Just(101)],
    ) {
        let posting = |numbers: &BTreeSet<u64>| {
            let mut posting = Posting::default();
            numbers.iter().for_each(|created| posting.insert(*created, Tag::of(0)));
            posting
        };
        let lists: Vec<_> = lists.iter().map(Spread::numbers).collect();
        let category = category.map(|spread| spread.numbers());
        let postings: Vec<Posting> = lists.iter().map(posting).collect();
        let of_category = category.as_ref().map(posting);
        let all = counted(category.as_ref(), &lists);
        let mut scratch = Scratch::default();
        for after in cursors {
            let found = best(of_category.as_ref(), &postings.iter().collect::<Vec<_>>(), after, most, &mut scratch);
            let place = |found: &Match| (found.matched, found.created);
            let behind = all.iter().filter(|found| after.is_none_or(|after| place(found) < place(&after)));
            prop_assert_eq!(found, behind.take(most).copied().collect::<Vec<_>>(), "after {:?}", after);
        }
    }
}

/// The last two have the same tag, and the same low bits as the first.
const CATEGORIES: [u32; 4] = [0, 1, 1 << 15, 1 << 16];

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Few numbers, so that short lists meet; in two chunks, at places that are the same in both.
    #[test]
    fn short_lists_that_meet_give_what_counting_finds(
        lists in prop::collection::vec(prop::collection::btree_set((0..8_u64, 0..3_u64), 0..12), 1..=5),
        category in prop::option::of(prop::sample::select(&CATEGORIES[..])),
        after in prop::option::of((0..7_u32, 0..8_u64, 0..3_u64)),
        most in 1..30_usize,
        is_rare: bool,
    ) {
        let number = |(quarter, place)| quarter * CHUNK / 4 + place;
        let its_category = |created: u64| CATEGORIES[(created % 7 % 4) as usize];
        let posting = |numbers: &BTreeSet<u64>| {
            Posting::of(numbers.iter().map(|created| (*created, Tag::of(its_category(*created)))).collect())
        };
        let mut lists: Vec<BTreeSet<_>> = lists.into_iter().map(|list| list.into_iter().map(number).collect()).collect();
        if !is_rare && category.is_none() {
            // Then the lists are not sieved as a whole, but chunk by chunk.
            lists[0].extend(1000..1200);
        }
        let numbers = || (0..8).flat_map(|quarter| (0..3).map(move |place| number((quarter, place))));
        let within = category.map(|category| numbers().filter(|created| its_category(*created) == category).collect());
        let after = after.map(|(matched, quarter, place)| Match { matched, created: number((quarter, place)) });
        let mut expected = counted(within.as_ref(), &lists);
        expected.retain(|found| after.is_none_or(|after| (found.matched, found.created) < (after.matched, after.created)));
        expected.truncate(most);

        let (postings, within): (Vec<_>, _) = (lists.iter().map(posting).collect(), within.as_ref().map(posting));
        let postings: Vec<_> = postings.iter().collect();
        prop_assert_eq!(&best(within.as_ref(), &postings, after, most, &mut Scratch::default()), &expected);
        if let Some((tag, within)) = category.map(Tag::of).zip(within.as_ref()) {
            prop_assert_eq!(tagged::best(tag, |created| within.contains(created), &postings, after, most), Some(expected));
        }
    }
}

#[test]
fn a_wrong_tag_shows_in_the_records_and_a_list_s_history_does_not() {
    let members = || (1..=120).chain([GAP, GAP + 1]);
    let records = |list: Posting| {
        let mut index = SearchIndex::default();
        index.items.extend(members().map(|number| (number, ItemKey { category: 7, number })));
        index.keywords.insert("lamp".into(), list);
        index.records().collect::<Vec<_>>()
    };
    let with_wrong =
        |wrong| members().map(|created| (created, Tag::of(7 + u32::from(created == wrong)))).collect();
    let sound = records(Posting::of(with_wrong(0)));
    // Its first chunk has been too large to be packed, and is not yet small enough to be packed again.
    let mut shrunk = Posting::of(members().chain(121..200).map(|created| (created, Tag::of(7))).collect());
    (121..200).for_each(|created| shrunk.remove(created, |_| Tag::of(7)));
    assert_eq!(records(shrunk), sound);
    for wrong in [1, 120, GAP + 1] {
        assert_ne!(records(Posting::of(with_wrong(wrong))), sound, "the tag of {wrong}");
    }
}
