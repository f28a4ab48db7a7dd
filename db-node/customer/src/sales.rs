//! A seller's sales: the lines of completed purchases, newest first.

use agora_proto::common::Refusal;
use agora_proto::customer::{ListSales, Sale, SaleCursor, SalePage};
use agora_proto::limits::PAGE_ITEMS_MAX;

use crate::keys::{SaleKey, UserKey};
use crate::state::CustomerDb;
use crate::tables::order_rows::Status;

impl CustomerDb {
    /// A page of the sales with this status, or with any, and the key of each.
    pub(crate) fn list_sales(
        &self,
        query: &ListSales,
        status: Option<Status>,
    ) -> Result<(Vec<SaleKey>, SalePage), Refusal> {
        if !(1..=PAGE_ITEMS_MAX).contains(&query.limit) {
            return Err(Refusal::field("limit", format!("must be 1 to {PAGE_ITEMS_MAX}")));
        }
        let SaleCursor { time, tiebreak } = query.after.unwrap_or(SaleCursor { time: u64::MAX, tiebreak: 0 });
        let (older, limit) = (SaleKey::before(query.seller_id, (time, tiebreak)), query.limit as usize);
        let statuses = Status::ALL.into_iter().filter(|each| status.is_none_or(|wanted| wanted == *each));
        let mut keys: Vec<_> = statuses
            .flat_map(|status| self.orders.sales(&self.purchases, status, older, limit + 1))
            .collect();
        keys.sort_unstable_by(|one, other| other.cmp(one));
        let has_more = keys.len() > limit;
        keys.truncate(limit);
        let next =
            keys.last().filter(|_| has_more).map(|it| SaleCursor { time: it.time, tiebreak: it.tiebreak });
        let (keys, sales) = keys.into_iter().filter_map(|key| Some((key, self.sale(&key)?))).unzip();
        Ok((keys, SalePage { sales, next }))
    }

    fn sale(&self, key: &SaleKey) -> Option<Sale> {
        let purchase = self.purchases.indexed(key.purchase);
        Some(Sale {
            purchase_id: purchase.purchase_id,
            at_ms: purchase.at_ms,
            line: purchase.lines.into_iter().nth(key.line().line.into()),
            buyer_id: purchase.buyer_id,
            buyer_name: self.accounts.rows.get(&UserKey::buyer(purchase.buyer_id))?.display_name.clone(),
        })
    }
}
