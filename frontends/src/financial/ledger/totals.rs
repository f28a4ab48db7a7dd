//! Counts and sums of the transactions, by outcome.

use serde::Serialize;

use super::entry::{Entry, State};

/// A count of transactions, and their sum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Total {
    pub count: u64,
    pub cents: u128,
}

/// Invariant: `approved` = `charged` + `voided`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Totals {
    pub approved: Total,
    pub declined: Total,
    pub voided: Total,
    pub charged: Total,
    /// Voids that came before any authorization.
    pub voided_unseen: u64,
}

impl Total {
    fn add(&mut self, cents: u64) {
        self.count += 1;
        self.cents += u128::from(cents);
    }
}

impl Totals {
    pub(crate) fn transactions(&self) -> u64 {
        self.approved.count + self.declined.count + self.voided_unseen
    }

    /// Counts a new transaction.
    pub(super) fn add(&mut self, entry: &Entry) {
        let cents = entry.amount_cents;
        match entry.state {
            State::Declined => self.declined.add(cents),
            State::Voided if entry.authorization_id.is_none() => self.voided_unseen += 1,
            State::Voided => {
                self.approved.add(cents);
                self.voided.add(cents);
            }
            State::Approved => {
                self.approved.add(cents);
                self.charged.add(cents);
            }
        }
    }

    /// Reverses a charge that was counted earlier.
    pub(super) fn void(&mut self, cents: u64) {
        self.charged.count -= 1;
        self.charged.cents -= u128::from(cents);
        self.voided.add(cents);
    }
}
