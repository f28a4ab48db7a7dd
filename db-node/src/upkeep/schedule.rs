//! When a node scrubs: once in each interval, at an offset that no other node of the cluster has.
//!
//! Times are milliseconds of the wall clock, so that they outlast a restart.

use std::time::Duration;

use agora_runtime::{ClusterConfig, Role};

#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    interval_ms: u64,
    offset_ms: u64,
}

impl Schedule {
    pub(super) fn of(config: &ClusterConfig, name: &str) -> Schedule {
        let groups = [Role::Customer, Role::Product, Role::Financial].map(|role| config.members(role));
        let nodes: Vec<_> = groups.into_iter().flatten().collect();
        let rank = nodes.iter().position(|(_, node)| node.name == name).unwrap_or(0);
        let interval_ms = u64::from(config.history.scrub_interval_s.max(1)) * 1000;
        Schedule { interval_ms, offset_ms: interval_ms * rank as u64 / nodes.len().max(1) as u64 }
    }

    /// The least time between the starts of two scrubs: an hour by default.
    pub(super) fn gap(self) -> Duration {
        Duration::from_millis(self.gap_ms())
    }

    fn gap_ms(self) -> u64 {
        self.interval_ms / 24
    }

    /// When the scrub is due that follows one that began at `begun_ms`.
    pub(super) fn next(self, begun_ms: u64) -> u64 {
        let earliest = begun_ms + self.gap_ms();
        earliest + self.interval_ms - (earliest + self.offset_ms) % self.interval_ms
    }

    /// The time until `due_ms`. If that is too far ahead, the clock was set back or the interval shortened, and the
    /// age of the last scrub is unknown.
    pub(super) fn wait(self, due_ms: u64, now_ms: u64) -> Duration {
        let ahead = due_ms.saturating_sub(now_ms);
        Duration::from_millis(if ahead > self.interval_ms + self.gap_ms() { 0 } else { ahead })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_keeps_its_own_time_of_day_even_after_a_late_scrub() {
        let [one, other] = [0, 800].map(|offset_ms| Schedule { interval_ms: 2400, offset_ms });
        assert_eq!([2399, 2400, 2401, 4000].map(|begun| one.next(begun)), [4800; 4]);
        assert_eq!([1600, 3000].map(|begun| other.next(begun)), [4000; 2]);
        assert!((0..5000).all(|now| (101..=2500).contains(&other.wait(other.next(now), now).as_millis())));
    }

    #[test]
    fn a_large_jump_of_the_clock_in_either_direction_makes_a_scrub_due() {
        let schedule = Schedule { interval_ms: 2400, offset_ms: 0 };
        assert_eq!([9000, 99_000, 7000].map(|now| schedule.wait(9600, now).as_millis()), [600, 0, 0]);
    }
}
