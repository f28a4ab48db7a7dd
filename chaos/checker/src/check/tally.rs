//! Prefix sums over timestamped amounts.

/// Collects `(time, amount)` pairs in any order.
#[derive(Debug, Default)]
pub(super) struct Tally {
    amounts: Vec<(u64, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Sums {
    /// `(time, running total)`, sorted by time.
    sums: Vec<(u64, u64)>,
}

impl Tally {
    pub fn add(&mut self, at_ns: u64, amount: impl Into<u64>) {
        self.amounts.push((at_ns, amount.into()));
    }

    pub fn sums(mut self) -> Sums {
        self.amounts.sort_unstable();
        let mut sum = 0_u64;
        for (_, amount) in &mut self.amounts {
            sum = sum.saturating_add(*amount);
            *amount = sum;
        }
        Sums { sums: self.amounts }
    }
}

impl Sums {
    /// The total strictly before `at_ns`.
    pub fn before(&self, at_ns: u64) -> u64 {
        self.first(self.sums.partition_point(|(at, _)| *at < at_ns))
    }

    /// The total up to and including `at_ns`.
    pub fn until(&self, at_ns: u64) -> u64 {
        self.first(self.sums.partition_point(|(at, _)| *at <= at_ns))
    }

    fn first(&self, count: usize) -> u64 {
        count.checked_sub(1).and_then(|last| self.sums.get(last)).map_or(0, |(_, sum)| *sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_add_up_in_the_order_of_time() {
        let mut tally = Tally::default();
        for (at, amount) in [(7, 10_u64), (3, 1), (7, 100)] {
            tally.add(at, amount);
        }
        let sums = tally.sums();
        assert_eq!(
            [2, 3, 4, 7, 8].map(|at| (sums.before(at), sums.until(at))),
            [(0, 0), (0, 1), (1, 1), (1, 111), (111, 111)]
        );
    }
}
