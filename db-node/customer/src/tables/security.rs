//! The tables for account security.

use agora_machine::{Changes, Record, Table};

use crate::keys::UserKey;
use crate::tables::throttle::Throttle;

/// The tables of cluster version 4.
#[derive(Clone, Debug)]
pub(crate) struct Security {
    pub throttle: Throttle,
    /// Where each account has logged in from, newest first.
    pub sources: Table<UserKey, Vec<u64>>,
    pub disabled: Table<UserKey, ()>,
    /// Closed sellers who may still have items on sale, and when to take those off.
    pub withdrawals: Table<u64, u64>,
    pub signing_key: Table<(), Vec<u8>>,
}

impl Security {
    pub(crate) fn take_changes(&mut self, changes: &mut Changes) {
        self.throttle.rows.take_changes(changes);
        self.sources.take_changes(changes);
        self.disabled.take_changes(changes);
        self.withdrawals.take_changes(changes);
        self.signing_key.take_changes(changes);
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let logins =
            self.throttle.rows.records().chain(self.sources.records()).chain(self.disabled.records());
        logins.chain(self.withdrawals.records()).chain(self.signing_key.records())
    }
}
