//! Slow-owner detection. Every slot waits for its owner, so a persistently late owner throttles the group
//! without ever reaching the `stall_timeout` timeout.
//!
//! A turn's latency runs from when this member has the previous slot and a ready request until it sees the
//! assignment. Waiting for the listed requests does not count, because that is not the owner's fault.

use std::time::Duration;

use super::Member;
use crate::config::Timing;
use crate::ids::{MemberId, Slot};

/// Latency is quantized to this many units per `slow_turn`. Finer units would only enlarge the state space.
const UNITS: u32 = 8;

/// Turn latencies in the accepted epoch.
#[derive(Clone, Debug, Hash)]
pub(super) struct TurnLatencies {
    /// The last slot sampled.
    counted: Slot,
    /// Each member's exponential moving average, in units, scaled by `Timing::TURN_WINDOW`.
    lateness: Vec<u32>,
}

/// The evidence required to consider an owner slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Threshold {
    /// Enough to start a pre-vote.
    Propose,
    /// Enough to agree to one. Lower, because members measure different latencies.
    Agree,
}

impl TurnLatencies {
    pub(super) fn new(members: u16) -> Self {
        TurnLatencies { counted: Slot(0), lateness: vec![0; usize::from(members)] }
    }

    /// Discards all samples, for an epoch that starts after `last`.
    pub(super) fn reset(&mut self, last: Slot) {
        self.counted = last;
        self.lateness.fill(0);
    }

    /// Records a sample, at most once per slot.
    fn record(&mut self, slot: Slot, owner: MemberId, late: Duration, timing: &Timing) {
        if slot <= self.counted {
            return;
        }
        self.counted = slot;
        let unit = (timing.slow_turn / UNITS).as_nanos().max(1);
        let units = u32::try_from(late.as_nanos() / unit).unwrap_or(u32::MAX);
        let lateness = &mut self.lateness[usize::from(owner.0)];
        *lateness =
            *lateness - lateness.div_ceil(Timing::TURN_WINDOW) + units.min(Timing::TURN_SAMPLE_CAP * UNITS);
    }

    /// The slowest of `owners`, if it exceeds the threshold and is much slower than the rest.
    fn outlier(&self, owners: impl Iterator<Item = MemberId>, threshold: Threshold) -> Option<MemberId> {
        let mut owners: Vec<(u32, MemberId)> =
            owners.map(|owner| (self.lateness[usize::from(owner.0)], owner)).collect();
        owners.sort_unstable();
        let (slowest, owner) = owners.pop()?;
        let (median, _) = *owners.get(owners.len() / 2)?;
        let minimum = match threshold {
            Threshold::Propose => Timing::TURN_WINDOW * UNITS,
            Threshold::Agree => Timing::TURN_WINDOW * UNITS / 2,
        };
        (slowest >= minimum && slowest * 100 >= median * Timing::SLOW_PERCENT).then_some(owner)
    }
}

impl Member {
    /// Samples the latency of a slot whose assignment has just become known.
    pub(super) fn sample_turn(&mut self, slot: Slot) {
        let since = self.sequencing.turn_since();
        let late = since.map_or(Duration::ZERO, |since| self.now.monotonic.saturating_sub(since));
        // For this member's successor the sample is a round trip. For other owners it is a difference of
        // one-way delays.
        let comes_after_me = self.owner(Slot(slot.0.saturating_sub(1))).member == self.me;
        let late = if comes_after_me { late / 2 } else { late };
        let owner = self.owner(slot).member;
        self.turns.record(slot, owner, late, &self.config.timing);
    }

    /// A slow owner, if the roster still holds a quorum without it. A member cannot measure itself.
    pub(super) fn slow_owner(&self, threshold: Threshold) -> Option<MemberId> {
        if self.roster.len() <= self.majority() {
            return None;
        }
        let others = self.roster.iter().map(|entry| entry.member).filter(|member| *member != self.me);
        self.turns.outlier(others, threshold)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    const OWNERS: u16 = 5;

    /// Runs the detector on the latencies that `late_ms` gives for each round and owner.
    fn outlier(rounds: u64, late_ms: impl Fn(u64, u16) -> u64) -> Option<u16> {
        let timing = Timing::default();
        let mut turns = TurnLatencies::new(OWNERS);
        let owners = || (0..OWNERS).map(MemberId);
        for round in 0..rounds {
            for owner in owners() {
                let slot = Slot(round * u64::from(OWNERS) + u64::from(owner.0) + 1);
                turns.record(slot, owner, Duration::from_millis(late_ms(round, owner.0)), &timing);
            }
        }
        turns.outlier(owners(), Threshold::Propose).map(|owner| owner.0)
    }

    #[test]
    fn a_persistently_late_owner_is_slow() {
        assert_eq!(outlier(100, |_, owner| if owner == 3 { 8 } else { 1 }), Some(3));
        assert_eq!(outlier(100, |_, owner| if owner == 3 { 400 } else { 1 }), Some(3));
        assert_eq!(outlier(10, |_, owner| if owner == 3 { 400 } else { 1 }), None, "ten turns are few");
    }

    #[test]
    fn occasional_late_turns_are_tolerated() {
        assert_eq!(outlier(1, |_, owner| if owner == 3 { 60_000 } else { 0 }), None);
        assert_eq!(outlier(1000, |round, owner| if owner == 3 && round % 4 == 0 { 400 } else { 0 }), None);
    }

    #[test]
    fn uniform_latency_is_tolerated() {
        assert_eq!(outlier(1000, |_, _| 400), None);
        assert_eq!(outlier(1000, |_, owner| 7 + u64::from(owner) / 2), None);
    }

    /// Chance sometimes makes half of an owner's recent turns late: in about one round of 22,000 here.
    #[test]
    fn random_latency_spikes_rarely_make_an_owner_slow() {
        const ROUNDS: u64 = 1_000_000;
        let (timing, mut turns) = (Timing::default(), TurnLatencies::new(OWNERS));
        let mut random = SmallRng::seed_from_u64(1);
        let owners = || (0..OWNERS).map(MemberId);
        let mut false_positives = 0;
        for round in 0..ROUNDS {
            for owner in owners() {
                let slot = Slot(round * u64::from(OWNERS) + u64::from(owner.0) + 1);
                let late = Duration::from_millis(if random.random_ratio(3, 10) { 12 } else { 1 });
                turns.record(slot, owner, late, &timing);
            }
            false_positives += u64::from(turns.outlier(owners(), Threshold::Propose).is_some());
        }
        assert!(false_positives <= ROUNDS / 5_000, "{false_positives} of {ROUNDS} rounds");
    }

    #[test]
    fn latency_below_the_threshold_is_tolerated() {
        assert_eq!(outlier(1000, |_, owner| if owner == 3 { 3 } else { 0 }), None);
    }

    #[test]
    fn a_recovered_owner_is_no_longer_slow() {
        assert_eq!(outlier(200, |round, owner| if owner == 3 && round < 100 { 400 } else { 0 }), None);
    }

    #[test]
    fn a_new_epoch_resets_the_samples() {
        let (timing, mut turns) = (Timing::default(), TurnLatencies::new(OWNERS));
        let slow = |turns: &TurnLatencies| turns.outlier((0..OWNERS).map(MemberId), Threshold::Agree);
        for slot in 1..=100 {
            turns.record(Slot(slot), MemberId(1), Duration::from_secs(1), &timing);
        }
        assert_eq!(slow(&turns), Some(MemberId(1)));
        turns.reset(Slot(100));
        assert_eq!(slow(&turns), None);
    }
}
