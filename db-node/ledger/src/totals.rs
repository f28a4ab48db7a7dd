//! Counts and sums of the transactions, by outcome.

use serde::{Deserialize, Serialize};

use crate::entry::{Entry, State};

/// A count of transactions, and their sum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Total {
    /// How many.
    pub count: u64,
    /// Their sum.
    pub cents: u128,
}

/// Invariant: `approved` = `charged` + `voided`. The order of the fields is part of the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Payments that were approved.
    pub approved: Total,
    /// Payments that were declined.
    pub declined: Total,
    /// Approved payments that were voided since.
    pub voided: Total,
    /// The other approved payments.
    pub charged: Total,
    /// Voids that came before any authorization.
    pub voided_unseen: u64,
}

impl Total {
    pub(crate) fn add(&mut self, cents: u64) {
        self.count += 1;
        self.cents += u128::from(cents);
    }
}

impl Totals {
    /// The number of transactions.
    pub fn transactions(&self) -> u64 {
        self.approved.count + self.declined.count + self.voided_unseen
    }

    /// Counts a new transaction.
    pub(crate) fn add(&mut self, entry: &Entry) {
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
    pub(crate) fn void(&mut self, cents: u64) {
        self.charged.count -= 1;
        self.charged.cents -= u128::from(cents);
        self.voided.add(cents);
    }
}
