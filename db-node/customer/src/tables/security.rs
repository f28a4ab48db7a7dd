//! The tables for account security.

use agora_machine::{Changes, Record, Table};
use serde::{Deserialize, Serialize};

use crate::keys::UserKey;
use crate::tables::throttle::Throttle;

/// A signing key that only verifies.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RetiredKeyRow {
    pub pkcs8: Vec<u8>,
    /// A date, like that of a login.
    pub retired_at_ms: u64,
    /// In log time.
    pub expires_ms: u64,
}

/// The tables of cluster version 4, and the retired keys of version 7.
#[derive(Clone, Debug)]
pub(crate) struct Security {
    pub throttle: Throttle,
    /// Where each account has logged in from, newest first.
    pub sources: Table<UserKey, Vec<u64>>,
    pub disabled: Table<UserKey, ()>,
    /// Closed sellers who may still have items on sale, and when to take those off.
    pub withdrawals: Table<u64, u64>,
    pub signing_key: Table<(), Vec<u8>>,
    /// Oldest first. The next rotation drops the expired ones.
    pub retired_keys: Table<(), Vec<RetiredKeyRow>>,
}

impl Security {
    pub(crate) fn take_changes(&mut self, changes: &mut Changes) {
        self.throttle.rows.take_changes(changes);
        self.sources.take_changes(changes);
        self.disabled.take_changes(changes);
        self.withdrawals.take_changes(changes);
        self.signing_key.take_changes(changes);
        self.retired_keys.take_changes(changes);
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let logins =
            self.throttle.rows.records().chain(self.sources.records()).chain(self.disabled.records());
        logins
            .chain(self.withdrawals.records())
            .chain(self.signing_key.records())
            .chain(self.retired_keys.records())
    }
}
