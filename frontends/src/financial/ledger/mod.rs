//! The ledger: the decision on each transaction, stored so that none is decided twice.
//!
//! Invariants:
//! - a transaction id is decided at its first authorization;
//! - after a void, every authorization of that id is declined, even if the void came first;
//! - the ledger opens with everything it acknowledged, or refuses to open and names the corruption;
//! - nothing stored depends on more of a card number than its last four digits;
//! - nothing expires or carries a timestamp, so clock changes can't affect a stored decision.
//!
//! All functions block, and nothing is durable before [`Ledger::sync`].

pub mod dump;
mod entry;
mod error;
mod files;
mod format1;
mod high_water;
mod layout;
mod store;
#[cfg(test)]
mod tests;
mod totals;

use std::path::Path;

use agora_proto::key_hash;

use super::decision::Decisions;
use super::operations::{AuthorizePayment, last_four};
use entry::{Entry, State};
pub(crate) use error::LedgerError;
use layout::DataDirectory;
pub(crate) use store::Snapshot;
use store::Store;
pub(crate) use totals::Totals;

/// Bounds memory and disk. A full ledger refuses new transactions, and still repeats and voids known ones.
pub(crate) const TRANSACTIONS_MAX: u64 = 50_000_000;

/// An open ledger.
pub(crate) struct Ledger {
    store: Store,
    decisions: Decisions,
    _lock: DataDirectory,
}

/// The answer to an authorization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Decision {
    pub approved: bool,
    /// Empty when declined.
    pub authorization_id: String,
}

impl Ledger {
    /// Opens the ledger in this directory, or creates one if the directory is empty.
    ///
    /// # Errors
    /// The directory holds something else, is in use or is corrupt, or the disk failed.
    pub(crate) fn open(path: &Path, decisions: Decisions) -> Result<Self, LedgerError> {
        let directory = DataDirectory::lock(path)?;
        Ok(Ledger { store: directory.open()?, decisions, _lock: directory })
    }

    /// Decides on a payment, or repeats the decision. The answer may be sent after the next [`Ledger::sync`].
    pub(crate) fn authorize(&mut self, payment: &AuthorizePayment) -> Result<Decision, LedgerError> {
        let card = fingerprint(payment);
        let entry = match self.store.get(&payment.transaction_id)? {
            Some(entry) => entry,
            None => self.decide(payment, card)?,
        };
        // Final for any amount and card: the cart may have changed since.
        if entry.state != State::Approved {
            return Ok(Decision { approved: false, authorization_id: String::new() });
        }
        if entry.amount_cents != payment.amount_cents || entry.card.is_some_and(|first| first != card) {
            return Err(LedgerError::OtherPayment);
        }
        Ok(Decision { approved: true, authorization_id: entry.authorization_id.unwrap_or_default() })
    }

    /// Ensures that nothing is charged for a transaction, now or later.
    pub(crate) fn void(&mut self, id: &str) -> Result<(), LedgerError> {
        match self.store.get(id)? {
            Some(entry) if entry.state == State::Approved => {
                self.store.put(&Entry { state: State::Voided, ..entry })
            }
            Some(_) => Ok(()),
            // A full ledger stays full, so it needs no tombstone to refuse a late authorization.
            None if self.is_full() => Ok(()),
            None => self.store.put(&Entry::voided_unseen(id.into())),
        }
    }

    /// Makes all earlier writes durable.
    pub(crate) fn sync(&self) -> Result<(), LedgerError> {
        self.store.sync()
    }

    /// Graceful shutdown.
    pub(crate) fn close(self) -> Result<(), LedgerError> {
        self.store.close()
    }

    /// The ledger as it is now, including writes that are not yet durable.
    pub(crate) fn snapshot(&self) -> Snapshot {
        self.store.snapshot()
    }

    fn decide(&mut self, payment: &AuthorizePayment, card: [u8; 4]) -> Result<Entry, LedgerError> {
        if self.is_full() {
            return Err(LedgerError::Full);
        }
        let id = &payment.transaction_id;
        let approved = self.decisions.approves(id) && !payment.expired;
        let entry = Entry {
            transaction_id: id.clone(),
            amount_cents: payment.amount_cents,
            state: if approved { State::Approved } else { State::Declined },
            authorization_id: approved.then(|| self.decisions.authorization_id(id)),
            card: approved.then_some(card),
        };
        self.store.put(&entry)?;
        Ok(entry)
    }

    fn is_full(&self) -> bool {
        self.store.totals().transactions() >= TRANSACTIONS_MAX
    }
}

/// Detects the reuse of a transaction id with another card.
fn fingerprint(payment: &AuthorizePayment) -> [u8; 4] {
    let AuthorizePayment { transaction_id, card_name, card_number, .. } = payment;
    let [a, b, c, d, ..] =
        key_hash(&[transaction_id.as_bytes(), card_name.as_bytes(), last_four(card_number)]);
    [a, b, c, d]
}
