//! Full scans of a snapshot, for audit and export. They expose no credentials and no sessions.

use agora_proto::common::Role;
use agora_proto::customer::{Account, GetAccount, Purchase, response::Body};

use crate::keys::PurchaseKey;
use crate::state::CustomerDb;

impl CustomerDb {
    /// All buyers, then all sellers, by id.
    pub fn scan_accounts(&self) -> impl Iterator<Item = Account> + '_ {
        self.accounts.rows.iter().filter_map(|(user, _)| {
            match self.get_account(GetAccount { role: Role::from(user.role).into(), user_id: user.id }) {
                Ok(Body::Account(account)) => Some(account),
                _ => None,
            }
        })
    }

    /// All purchases on record, in any state, by id.
    pub fn scan_purchases(&self) -> impl Iterator<Item = Purchase> + '_ {
        self.purchases.scan()
    }

    /// The purchase with this id, in any state.
    pub fn find_purchase(&self, id: [u8; 16]) -> Option<Purchase> {
        self.purchases.get(PurchaseKey(id))
    }
}
