//! The time that a leader puts into log entries: its own clock's, unless that is far from what the group's clocks agree on.
//!
//! Replicated time never goes back, so a clock that was set an hour ahead would end every reservation at once, and none after
//! that for an hour. Each keepalive reply carries its clock; a leader whose own clock is far from the latest time that a majority
//! of *all* voters has reached takes that time. While all are heard it is the middle one. While fewer are, it is an earlier one: should
//! that be wrong, nothing expires until it is set right or another clock is heard; if it took a later one, what had expired too early
//! would be lost.

use std::time::Duration;

use tokio::time::Instant;

/// How far the own clock may be from the middle: more than messages take, less than anybody would miss.
const TOLERANCE_MS: u64 = 1000;
/// A peer that has said nothing for so long has no say.
const HEARD_WITHIN: Duration = Duration::from_secs(30);

/// A peer's clock, as it was when it was heard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heard {
    pub(crate) clock_ms: u64,
    pub(crate) at: Instant,
}

impl Heard {
    /// The peer's clock now, by the time that has passed since, which no setting of clocks changes.
    pub(crate) fn now_ms(&self) -> Option<u64> {
        let since = self.at.elapsed();
        let passed = u64::try_from(since.as_millis()).ok()?;
        (since <= HEARD_WITHIN).then(|| self.clock_ms.saturating_add(passed))
    }
}

/// The time to go by in a group of so many voters, by the clocks of those that were heard.
pub(crate) fn agreed_ms(own: u64, peers: impl Iterator<Item = u64>, voters: usize) -> u64 {
    let mut all: Vec<u64> = peers.chain([own]).collect();
    all.sort_unstable();
    let majority = voters / 2 + 1;
    match all.get(all.len().saturating_sub(majority)) {
        Some(agreed) if agreed.abs_diff(own) > TOLERANCE_MS => *agreed,
        _ => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    /// While all members are heard.
    fn agreed(own: u64, peers: &[u64]) -> u64 {
        agreed_ms(own, peers.iter().copied(), peers.len() + 1)
    }

    #[test]
    fn a_clock_that_most_agree_with_is_gone_by() {
        let own = 10 * HOUR;
        assert_eq!(agreed(own, &[own + 3, own - 900, own + HOUR, own - HOUR]), own);
        assert_eq!(agreed(own, &[own + 900, own + 950]), own);
    }

    #[test]
    fn a_clock_that_was_set_wrong_is_not() {
        let right = 10 * HOUR;
        for wrong in [right + HOUR, right - HOUR, 0, u64::MAX] {
            assert_eq!(agreed(wrong, &[right, right + 5]), if wrong > right { right + 5 } else { right });
            let middle = agreed(wrong, &[right, right + 5, right - 5, wrong]);
            assert!(middle.abs_diff(right) <= 5, "{middle}");
        }
    }

    #[test]
    fn where_as_many_are_ahead_as_are_not_time_does_not_jump() {
        assert_eq!(agreed(HOUR, &[]), HOUR);
        assert_eq!((agreed(HOUR, &[9 * HOUR]), agreed(9 * HOUR, &[HOUR])), (HOUR, HOUR));
        assert_eq!(agreed(HOUR, &[HOUR + 5, 9 * HOUR, 9 * HOUR]), HOUR);
        assert_eq!(agreed(9 * HOUR, &[HOUR + 5, HOUR, 9 * HOUR]), HOUR + 5);
    }

    #[test]
    fn two_that_are_ahead_do_not_carry_a_group_of_five_along_while_others_are_away() {
        let of_five = |own, peers: &[u64]| agreed_ms(own, peers.iter().copied(), 5);
        assert_eq!(of_five(HOUR, &[9 * HOUR, 9 * HOUR]), HOUR);
        assert_eq!(of_five(9 * HOUR, &[HOUR, 9 * HOUR]), HOUR);
        assert_eq!(of_five(9 * HOUR, &[HOUR, HOUR + 5, 9 * HOUR]), HOUR + 5);
        assert_eq!(of_five(9 * HOUR, &[HOUR, HOUR + 5, HOUR + 9, 9 * HOUR]), HOUR + 9);
    }

    #[test]
    fn a_peers_clock_goes_on_and_is_forgotten_in_time() {
        let heard = Heard { clock_ms: HOUR, at: Instant::now() };
        assert!(heard.now_ms().is_some_and(|now| (HOUR..HOUR + 30_000).contains(&now)));
        if let Some(long_ago) = Instant::now().checked_sub(HEARD_WITHIN * 2) {
            assert_eq!(Heard { clock_ms: HOUR, at: long_ago }.now_ms(), None);
        }
    }
}
