//! What an operator looks up for a support request: one order, or one account.

use agora_proto::common::Refusal;
use agora_proto::limits::PAGE_ITEMS_DEFAULT;
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{AccountRecord, GetCredentials, GetPurchase, ListSales, Order};

use crate::keys::Role;
use crate::purchases::purchase_not_found;
use crate::state::CustomerDb;
use crate::validate;

impl CustomerDb {
    pub(crate) fn get_order(&self, query: &GetPurchase) -> Result<Body, Refusal> {
        let purchase = self.purchases.get(validate::purchase_id(&query.purchase_id)?);
        Ok(Body::Order(self.order(purchase.ok_or_else(purchase_not_found)?).into()))
    }

    pub(crate) fn find_account(&self, query: &GetCredentials) -> Result<Body, Refusal> {
        let user = self.accounts.resolve(validate::role(query.role)?, &query.username);
        let user = user.ok_or_else(|| Refusal::field("username", "no account has that role and username"))?;
        let mut record = AccountRecord {
            account: self.account(user),
            is_closed: !self.accounts.is_open(user),
            is_disabled: self.security.disabled.contains_key(&user),
            ..AccountRecord::default()
        };
        if user.role == Role::Buyer {
            let latest = self.purchases.completed_before(user.id, u64::MAX).take(PAGE_ITEMS_DEFAULT as usize);
            // Without the details, which would be megabytes at worst.
            let order = |purchase| Order { details: Vec::new(), ..self.order(purchase) };
            record.orders = latest.map(|(_, purchase)| order(purchase)).collect();
        } else {
            let latest = ListSales { seller_id: user.id, limit: PAGE_ITEMS_DEFAULT, after: None };
            record.sales = self.sold_lines(self.list_sales(&latest, None, None)?).sales;
        }
        Ok(Body::AccountRecord(record.into()))
    }
}
