//! Gap analysis: the intervals in which no call succeeded. Generic over the clock.

use std::cmp::Reverse;
use std::ops::Sub;

/// An interval without a success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap<T> {
    /// The last success before it, or the start of the window.
    pub from: T,
    /// The next success, or the end of the window.
    pub to: T,
}

impl<T: Sub> Gap<T> {
    /// How long it lasted.
    pub fn length(self) -> T::Output {
        self.to - self.from
    }
}

/// A window of time, split at each success.
#[derive(Clone, Debug)]
pub struct Gaps<T> {
    /// Sorted. Includes both ends of the window, so there is always a gap.
    bounds: Vec<T>,
}

impl<T: Copy + Ord + Sub<Output: Ord>> Gaps<T> {
    /// Successes may come in any order; those outside the window are ignored.
    pub fn new(successes: impl IntoIterator<Item = T>, from: T, until: T) -> Self {
        let inside = successes.into_iter().filter(|at| (from..=until).contains(at));
        let mut bounds: Vec<T> = inside.chain([from, until.max(from)]).collect();
        bounds.sort_unstable();
        Gaps { bounds }
    }

    /// All gaps, in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Gap<T>> {
        (0..self.bounds.len() - 1).map(|index| self.at(index))
    }

    /// The earliest of the longest gaps.
    pub fn longest(&self) -> Gap<T> {
        self.iter().min_by_key(|gap| Reverse(gap.length())).unwrap_or(self.at(0))
    }

    /// The gaps that overlap an interval, each with its position in [`Gaps::iter`].
    pub fn overlapping(&self, from: T, until: T) -> impl Iterator<Item = (usize, Gap<T>)> {
        let first = self.bounds.partition_point(|at| *at <= from).saturating_sub(1);
        let later = (first..self.bounds.len() - 1).map(|index| (index, self.at(index)));
        later.take_while(move |(_, gap)| gap.from < until)
    }

    fn at(&self, index: usize) -> Gap<T> {
        Gap { from: self.bounds[index], to: self.bounds[index + 1] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_bounds_the_gaps() {
        let gaps = Gaps::new([50, 1, 12, 99, 20], 10, 60);
        assert_eq!(gaps.longest(), Gap { from: 20, to: 50 });
        let overlapping: Vec<_> = gaps.overlapping(12, 21).map(|(at, gap)| (at, gap.length())).collect();
        assert_eq!(overlapping, [(1, 8), (2, 30)]);
        assert_eq!(Gaps::new([], 10, 60).longest().length(), 50);
        assert_eq!(Gaps::new([7], 10, 5).longest().length(), 0);
    }
}
