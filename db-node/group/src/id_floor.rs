//! Keeps a recovered or restored group from reusing ids that the lost part of its history gave out.
//!
//! The same data may be recovered twice, and the first group is then unknown to the second. Only the wall clock tells them apart,
//! so new ids start at its microseconds: no group gives out a million ids a second.

use std::time::{Duration, UNIX_EPOCH};

use agora_machine::{Summary, raise_id_floor};
use bytes::Bytes;

/// 2025-01-01. Counting from there keeps ids within a spreadsheet's 15 digits for 31 years.
const EPOCH: Duration = Duration::from_secs(1_735_689_600);
/// Leaves ids exact in JSON readers that use doubles, whatever the clock says.
const CLOCK_MAX: u64 = 1 << 52;
/// Above the state machine's own minimum step, which would be the same for each recovery of the same data.
const STEP_MIN: u64 = 2_000_000_000;

/// The command that raises the floor of a state with these system tables.
pub(crate) fn command(system: Option<Summary>) -> Bytes {
    let clock = (UNIX_EPOCH + EPOCH).elapsed().unwrap_or_else(|behind| behind.duration()).as_micros();
    let previous = system.map_or(0, |system| system.cluster.id_floor);
    raise_id_floor(next(previous, (clock % u128::from(CLOCK_MAX)) as u64))
}

fn next(previous: u64, clock: u64) -> u64 {
    let least = previous.saturating_add(STEP_MIN);
    if clock >= least { clock } else { least.saturating_add(clock % STEP_MIN) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recoveries_a_second_apart_get_floors_a_million_apart_even_if_the_clock_is_behind() {
        let now = 60_000_000_000_123;
        assert_eq!(next(0, now), now);
        for previous in [0, now - 5, 2 * now] {
            assert!(next(previous, now) >= previous + STEP_MIN);
            assert_eq!(next(previous, now + 1_000_000) - next(previous, now), 1_000_000);
        }
    }
}
