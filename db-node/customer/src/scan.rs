//! Full scans of a snapshot, for audit and export. They expose no credentials, sessions or addresses.

use agora_machine::Order;
use agora_proto::common::Role;
use agora_proto::v1::customer::{
    Account, GetAccount, LineDetails, LineState, Purchase, Refund, response::Body,
};

use crate::keys::{LineKey, PurchaseKey};
use crate::state::CustomerDb;
use crate::tables::order_rows::DetailsRow;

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
        self.orders.lines_of(PurchaseKey::of(purchase), purchase.lines.len()).map(|it| it.to_wire()).collect()
    }

    /// The details of each line of a completed purchase, if they were recorded.
    pub fn line_details(&self, purchase: &Purchase) -> Vec<Option<LineDetails>> {
        let keys = (0..=u8::MAX).map(|line| LineKey { purchase: PurchaseKey::of(purchase), line });
        keys.zip(&purchase.lines).map(|(key, line)| self.details(key, line)).collect()
    }

    /// Whether any line was bought with a SKU, a title or an image.
    pub fn has_line_details(&self) -> bool {
        self.orders.details.range(.., Order::Ascending).any(|(_, details)| details != DetailsRow::default())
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
