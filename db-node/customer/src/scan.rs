//! Full scans of a snapshot, for audit and export. They expose no credentials, sessions or addresses.

use agora_machine::Order;
use agora_proto::common::Role;
use agora_proto::v1::customer::{Account, GetAccount, LineState, Purchase, Refund, response::Body};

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

    /// The state of each line of a completed purchase.
    pub fn line_states(&self, purchase: &Purchase) -> Vec<LineState> {
        let id = PurchaseKey(purchase.purchase_id[..].try_into().unwrap_or_default());
        self.orders.lines_of(id, purchase.lines.len()).map(|line| line.to_wire()).collect()
    }

    /// Whether any line was shipped, cancelled or refunded.
    pub fn has_changed_lines(&self) -> bool {
        self.orders.lines.records().next().is_some()
    }

    /// The refunds of all cancelled and refunded lines, finished or not, by purchase id.
    pub fn scan_refunds(&self) -> impl Iterator<Item = Refund> + '_ {
        self.orders.lines.range(.., Order::Ascending).filter_map(|(key, row)| self.refund(key, &row))
    }

    /// The purchase with this id, in any state.
    pub fn find_purchase(&self, id: [u8; 16]) -> Option<Purchase> {
        self.purchases.get(PurchaseKey(id))
    }
}
