//! Posting lists and top-k evaluation against brute force, at every density and across segments.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::offsets::{Offsets, SEGMENT};
use super::posting::{Posting, descending, segments, union};
use super::ranked::{Match, top_k};

/// Before the gap is added, creation numbers are below this.
const NUMBERS: u64 = SEGMENT + 5_000;
/// Leaves empty segments, and takes the later numbers beyond 32 bits.
const GAP: u64 = 1 << 32;

/// About one in `every` numbers from `start` on, in runs of `run`.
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
        numbers.map(|number| if number >= SEGMENT { number + GAP } else { number }).collect()
    }
}

fn spread() -> impl Strategy<Value = Spread> {
    let every = prop_oneof![Just(1), 2..5_u64, 5..200_u64, 200..20_000_u64];
    let start = prop_oneof![Just(0), 0..NUMBERS, SEGMENT - 10..SEGMENT + 10];
    (every, prop_oneof![Just(1), Just(64), 1..5_000_u64], start).prop_map(|(every, run, start)| Spread {
        every,
        run,
        start,
    })
}

fn cursor() -> impl Strategy<Value = Match> {
    let edges = prop::sample::select(&[3, 1 << 16, SEGMENT, GAP + SEGMENT, u64::MAX - 3][..]);
    let near_edge = edges.prop_flat_map(|edge| edge - 3..=edge + 3);
    let created = prop_oneof![0..SEGMENT, GAP + SEGMENT..GAP + NUMBERS, near_edge];
    (0..8_u32, created).prop_map(|(matched, created)| Match { matched, created })
}

fn posting(numbers: &BTreeSet<u64>) -> Posting {
    Posting::from_sorted(&Vec::from_iter(numbers.iter().copied()))
}

/// Checks `top_k` and `union` against a count of the lists that hold each number.
fn check(category: Option<&BTreeSet<u64>>, lists: &[BTreeSet<u64>], cursors: &[Match], limit: usize) {
    let mut counts: BTreeMap<u64, u32> = BTreeMap::new();
    for created in lists.iter().flatten().filter(|n| category.is_none_or(|category| category.contains(n))) {
        *counts.entry(*created).or_default() += 1;
    }
    let all: BTreeSet<_> = counts.iter().map(|(&created, &matched)| Match { matched, created }).collect();

    let (category, lists) = (category.map(posting), Vec::from_iter(lists.iter().map(posting)));
    let lists = Vec::from_iter(&lists);
    for after in cursors.iter().copied().chain([Match::START]) {
        let expected: Vec<_> = all.range(..after).rev().take(limit).copied().collect();
        assert_eq!(top_k(category.as_ref(), &lists, after, limit), expected, "after {after:?}");
    }
    let united = segments(&lists).flat_map(|segment| {
        let within = category.as_ref().map(|list| list.segment(segment));
        Vec::from_iter(descending(segment, &union(&lists, segment, within.as_deref()), u64::MAX))
    });
    assert!(united.eq(counts.into_keys().rev()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_list_is_a_set_and_its_clone_is_isolated(
        [first, added, removed] in [spread(), spread(), spread()].prop_map(|all| all.map(|one| one.numbers())),
        before in cursor().prop_map(|cursor| cursor.created),
    ) {
        let original = posting(&first);
        let (mut list, mut model) = (original.clone(), &first | &added);
        added.iter().rev().for_each(|created| list.insert(*created));
        for created in &removed {
            model.remove(created);
            prop_assert_eq!(list.remove(*created), model.is_empty());
        }
        prop_assert_eq!(list.len(), model.len() as u64);
        prop_assert!(list.newest(before, usize::MAX).iter().eq(model.range(..before).rev()));
        prop_assert!(original.newest(u64::MAX, usize::MAX).iter().eq(first.iter().rev()));
    }

    #[test]
    fn lists_of_any_density_match_brute_force(
        lists in prop::collection::vec(spread(), 1..=5),
        category in prop::option::of(spread()),
        cursors in prop::collection::vec(cursor(), 8),
        limit in prop_oneof![Just(1_usize), 2..30_usize, Just(101)],
    ) {
        let lists: Vec<_> = lists.iter().map(Spread::numbers).collect();
        check(category.map(|spread| spread.numbers()).as_ref(), &lists, &cursors, limit);
    }
}

/// One of a few numbers, at offsets that recur in each segment.
fn colliding() -> impl Strategy<Value = u64> {
    (0..8_u64, 0..3_u64).prop_map(|(half, offset)| half * SEGMENT / 2 + offset)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn short_overlapping_lists_match_brute_force(
        lists in prop::collection::vec(prop::collection::btree_set(colliding(), 0..12), 0..=5),
        category in prop::option::of(prop::collection::btree_set(colliding(), 0..12)),
        (matched, created) in (0..7_u32, colliding()),
        limit in 1..30_usize,
    ) {
        check(category.as_ref(), &lists, &[Match { matched, created }], limit);
    }
}

#[test]
fn set_operations_match_a_model_for_every_pair_of_forms() {
    let mut sets = Vec::new();
    // Around the limits of probing, of arrays, and of Roaring's own arrays in half a segment.
    for (len, step) in
        [0, 8, 9, 300, 1_024, 1_025, 4_095, 4_096, 4_097, 20_000].into_iter().zip([6, 4, 3].repeat(4))
    {
        let model = BTreeSet::from_iter((0..len).map(|n| SEGMENT as u32 - 1 - n * step));
        sets.push((Offsets::from_sorted(Vec::from_iter(model.iter().copied())), model));
    }
    // Bitmaps that removals have made smaller than an array.
    for len in [300, 3] {
        let (mut set, mut model) = sets[5].clone();
        while model.len() > len {
            set.remove(model.pop_first().unwrap());
        }
        sets.push((set, model));
    }
    let is = |set: &Offsets, model: BTreeSet<u32>| {
        set.len() == model.len() && set.below(u32::MAX).eq(model.into_iter().rev())
    };
    for ((a, x), (b, y)) in sets.iter().flat_map(|a| sets.iter().map(move |b| (a, b))) {
        let sizes = (x.len(), y.len());
        assert!(is(&a.intersection(b), x & y), "{sizes:?}");
        assert!(is(&a.difference(b), x - y), "{sizes:?}");
        assert!(is(&Offsets::union([a, b].map(Cow::Borrowed)), x | y), "{sizes:?}");
    }
}
