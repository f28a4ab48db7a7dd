//! Bounds on a sum in which some terms are in doubt.

use std::fmt;

use crate::history::Event;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Range {
    pub min: i128,
    pub max: i128,
}

impl Range {
    pub fn add(&mut self, amount: impl Into<i128>) {
        let amount = amount.into();
        self.min += amount;
        self.max += amount;
    }

    /// Adds a term that may or may not apply.
    pub(crate) fn add_optional(&mut self, amount: impl Into<i128>) {
        let amount = amount.into();
        self.min += amount.min(0);
        self.max += amount.max(0);
    }

    /// Adds the term of an operation that succeeded or is in doubt.
    pub(crate) fn add_for(&mut self, event: &Event, amount: impl Into<i128>) {
        if event.is_ok() { self.add(amount) } else { self.add_optional(amount) }
    }

    pub fn contains(&self, value: impl Into<i128>) -> bool {
        (self.min..=self.max).contains(&value.into())
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            write!(f, "{}", self.min)
        } else {
            write!(f, "{} to {}", self.min, self.max)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optional_terms_widen_the_range() {
        let mut range = Range::default();
        range.add(10);
        range.add_optional(3);
        range.add_optional(-2);
        assert_eq!((range.min, range.max), (8, 13));
        assert!(range.contains(8) && range.contains(13) && !range.contains(14));
    }
}
