//! Compares copies of one store, for nodes, `recover` and `health` alike.
//!
//! **Data is given up only for data that is known to contain it.** An index and a term can't show that: once a majority
//! has been rolled back, it uses both again. Log time is not used again, since it follows the clock. So the group that
//! goes on from an old copy has a *gap* in its log time, and the writes that it lacks lie in that gap. The member that
//! was rolled back sees the gap as it starts, and its peers take it over.

use agora_proto::repair::{Gap, Position};

/// Beyond it, the gap that is shortest for its age is forgotten.
pub const GAPS_MAX: usize = 32;
/// No rollback takes less.
const GAP_MIN_MS: u64 = 100;
const CLOCK_STEP_MS: u64 = 5000;

/// Whether `a` has every write of `b`.
pub fn contains(a: &Position, b: &Position) -> bool {
    // A group that was replaced may have run on, but took no more writes.
    let end = if a.generation == b.generation { a.time } else { a.written };
    b.written == 0 || a.shop == b.shop && b.written <= end && !lacks(a, b.written)
}

/// Whether `b` may be given up for `a`. A recovery or a restore is an operator's decision to do so.
pub fn supersedes(a: &Position, b: &Position) -> bool {
    a.generation > b.generation || a.generation == b.generation && contains(a, b)
}

/// Whether one has committed an entry that the other never will, if only one that is no write.
pub fn have_forked(a: &Position, b: &Position) -> bool {
    let is_skipped = |by: &Position, of: &Position| {
        let ends = of.gaps.iter().flat_map(|gap| [gap.after, gap.before]);
        ends.chain([of.time, of.written]).any(|time| lacks(by, time))
    };
    is_skipped(a, b) || is_skipped(b, a)
}

/// Whether a member must leave its group for a peer from which it [has forked](have_forked). If each has writes of its
/// own, both must.
pub fn must_yield(own: &Position, peer: &Position, peer_serves: bool) -> bool {
    !supersedes(own, peer) || supersedes(peer, own) && peer_serves
}

/// Whether a node may delete data that it has set aside. A position lags a little behind its data, so a copy that has
/// forked may hold a write that its position does not show.
pub fn may_delete(old: &Position, own: &Position) -> bool {
    // Once clocks have been set back, a rolled-back group may use a log time again.
    let has_same_clock = old.clock_offset_ms.abs_diff(own.clock_offset_ms) < CLOCK_STEP_MS;
    old.group == own.group && has_same_clock && contains(own, old) && !have_forked(own, old)
}

/// Whether to go on from `a` loses nothing that `b` would keep.
pub fn is_as_late(a: &Position, b: &Position) -> bool {
    match (a.era, b.era) {
        _ if a.generation != b.generation => a.generation > b.generation || contains(a, b),
        _ if a.shop != b.shop || have_forked(a, b) => contains(a, b),
        (Some(_), Some(_)) if lacks_commit(a, b) => false,
        (Some(_), Some(_)) if lacks_commit(b, a) => contains(a, b),
        // As in an election, since an entry may be committed although neither has applied it.
        (Some(_), Some(_)) => (a.era, a.index) >= (b.era, b.index),
        _ => contains(a, b) && (!contains(b, a) || a.index >= b.index),
    }
}

/// A quorum with an old copy can begin a later era without entries that were committed.
fn lacks_commit(a: &Position, b: &Position) -> bool {
    b.committed.is_some_and(|committed| a.index < committed.index.min(b.index))
        || a.committed.map(|committed| committed.era) > b.era && !contains(a, b)
}

/// The copy to go on from. `None` if there is none, or if two have diverged: each has writes that the other lacks.
pub fn latest<T>(copies: &[T], position: impl Fn(&T) -> &Position) -> Option<&T> {
    let is_latest = |a: &&T| copies.iter().all(|b| is_as_late(position(a), position(b)));
    // An earlier generation is among them only if it contains the later ones.
    copies.iter().filter(is_latest).min_by_key(|copy| position(copy).generation)
}

/// Notes that no command lies between two that were applied in a row.
pub fn note_gap(own: &mut Position, after: u64, before: u64) {
    let gap = Gap { after, before };
    let is_known = own.gaps.iter().any(|known| known.after <= after && before <= known.before);
    if after > 0 && before.saturating_sub(after) >= GAP_MIN_MS && !is_known {
        // The ends of a gap are commands. One that overlaps is of a lost part of the log, and would fork it from itself.
        own.gaps.retain(|known| known.before <= after || before <= known.after);
        own.gaps.push(gap);
    }
    if own.gaps.len() > GAPS_MAX {
        let weight =
            |gap: &Gap| (gap.before - gap.after) as f64 / own.time.saturating_sub(gap.after).max(1) as f64;
        let mut gaps = std::mem::take(&mut own.gaps);
        gaps.sort_by(|a, b| weight(b).total_cmp(&weight(a)));
        gaps.truncate(GAPS_MAX);
        own.gaps = gaps;
    }
}

fn lacks(own: &Position, time: u64) -> bool {
    own.gaps.iter().any(|gap| gap.after < time && time < gap.before)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use agora_proto::repair::EntryId;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    /// A position, with the times of the writes that it really has.
    type Model = (Position, BTreeSet<u64>);

    /// Copies that run, each from the end of an earlier one, and are copied at any moment.
    fn copies(random: &mut StdRng) -> Vec<Model> {
        let (mut now, mut all) =
            (1, vec![(Position { shop: 1, time: 1, ..Position::default() }, BTreeSet::new())]);
        for _ in 0..12 {
            let (mut position, mut writes) = all[random.random_range(0..all.len())].clone();
            now += random.random_range(GAP_MIN_MS..10_000);
            let after = std::mem::replace(&mut position.time, now);
            note_gap(&mut position, after, now);
            for _ in 0..random.random_range(1..4) {
                now += random.random_range(1..5000);
                (position.time, position.index) = (now, position.index + 1);
                if random.random_bool(0.4) {
                    position.written = now;
                    writes.insert(now);
                }
                all.push((position.clone(), writes.clone()));
            }
        }
        all
    }

    #[test]
    fn positions_tell_exactly_which_copy_has_the_writes_of_which() {
        let mut diverged = 0;
        for seed in 0..200 {
            let all = copies(&mut StdRng::seed_from_u64(seed));
            for ((a, a_writes), (b, b_writes)) in all.iter().flat_map(|a| all.iter().map(move |b| (a, b))) {
                assert_eq!(contains(a, b), a_writes.is_superset(b_writes), "seed {seed}: {a:?} {b:?}");
                assert!(!may_delete(b, a) || contains(a, b));
                let is_line = a_writes.is_superset(b_writes) || b_writes.is_superset(a_writes);
                assert!(is_line || have_forked(a, b) && must_yield(a, b, false));
            }
            for three in all.windows(3) {
                let union = BTreeSet::from_iter(three.iter().flat_map(|(_, writes)| writes).copied());
                let chosen = latest(three, |(position, _)| position).map(|(_, writes)| writes);
                assert_eq!(
                    chosen,
                    three.iter().map(|(_, writes)| writes).find(|it| **it == union),
                    "seed {seed}"
                );
                diverged += usize::from(chosen.is_none());
            }
        }
        assert!(diverged > 100, "{diverged}");
    }

    #[test]
    fn a_recovery_outranks_the_copy_that_it_passed_over_until_that_is_known_to_contain_it() {
        let at = |generation, written, time| Position {
            shop: 1,
            generation,
            written,
            time,
            ..Position::default()
        };
        let (former, mut recovered) = (at(0, 500, 9000), at(1, 100, 1000));
        note_gap(&mut recovered, 100, 1000);
        assert!(must_yield(&former, &recovered, false) && !must_yield(&recovered, &former, true));
        assert!(!may_delete(&former, &recovered));
        assert_eq!(latest(&[&recovered, &former], |it| it), Some(&&former));
        recovered.written = 1000;
        assert_eq!(latest(&[&recovered, &former], |it| it), Some(&&recovered));
    }

    #[test]
    fn no_gaps_fork_a_position_from_itself() {
        for seed in 0..200 {
            let (random, mut own) = (&mut StdRng::seed_from_u64(seed), Position::default());
            for _ in 0..20 {
                let after = 100 * random.random_range(1..30);
                let before = after + 100 * random.random_range(1..10);
                note_gap(&mut own, after, before);
                assert!(lacks(&own, after + 1) && lacks(&own, before - 1), "seed {seed}: {own:?}");
                assert!(!have_forked(&own, &own), "seed {seed}: {own:?}");
            }
        }
    }

    #[test]
    fn a_later_era_wins_unless_it_lacks_a_committed_entry() {
        let at = |(era, index), (of_era, committed), written| {
            let committed = Some(EntryId { index: committed, era: of_era, leader: 0 });
            Position { era: Some(era), index, committed, written, time: written, ..Position::default() }
        };
        for (earlier, later, winner) in [
            (at((2, 23), (2, 18), 10), at((3, 19), (3, 19), 10), Some(3)),
            (at((2, 19), (2, 19), 20), at((3, 20), (2, 18), 10), Some(3)),
            (at((2, 23), (2, 23), 20), at((3, 19), (2, 18), 10), Some(2)),
            (at((2, 23), (2, 23), 20), at((3, 20), (3, 20), 30), None),
            // An empty entry has taken the write's index.
            (at((2, 19), (2, 19), 20), at((3, 19), (3, 19), 10), Some(2)),
        ] {
            assert_eq!(latest(&[&earlier, &later], |it| it).and_then(|it| it.era), winner, "{later:?}");
        }
    }

    #[test]
    fn a_long_gap_outlasts_many_short_ones() {
        let mut own = Position::default();
        for (after, length) in [(1, 60_000)].into_iter().chain((1..1000).map(|day| (day * 100_000, 500))) {
            own.time = after + length;
            note_gap(&mut own, after, after + length);
        }
        assert!(own.gaps.len() == GAPS_MAX && lacks(&own, 30_000));
    }
}
