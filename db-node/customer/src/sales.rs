//! A seller's sales: the lines of completed purchases, newest first.

use agora_machine::Order;
use agora_proto::common::Refusal;
use agora_proto::customer::{ListSales, Sale, SaleCursor, SalePage, response::Body};
use agora_proto::limits::PAGE_ITEMS_MAX;

use crate::keys::{PurchaseKey, SaleKey, UserKey};
use crate::state::CustomerDb;

impl CustomerDb {
    pub(crate) fn list_sales(&self, query: &ListSales) -> Result<Body, Refusal> {
        if !(1..=PAGE_ITEMS_MAX).contains(&query.limit) {
            return Err(Refusal::field("limit", format!("must be 1 to {PAGE_ITEMS_MAX}")));
        }
        let first = SaleKey { seller: query.seller_id, time: 0, tiebreak: 0, purchase: PurchaseKey([0; 16]) };
        let SaleCursor { time, tiebreak } = query.after.unwrap_or(SaleCursor { time: u64::MAX, tiebreak: 0 });
        let older = self.purchases.sales.range(first..SaleKey { time, tiebreak, ..first }, Order::Descending);
        let mut older = older.map(|(key, ())| key);
        let page: Vec<_> = older.by_ref().take(query.limit as usize).collect();
        let next =
            older.next().and(page.last()).map(|last| SaleCursor { time: last.time, tiebreak: last.tiebreak });
        Ok(Body::SalePage(SalePage { sales: page.iter().filter_map(|key| self.sale(key)).collect(), next }))
    }

    fn sale(&self, key: &SaleKey) -> Option<Sale> {
        let purchase = self.purchases.indexed(key.purchase);
        Some(Sale {
            purchase_id: purchase.purchase_id,
            at_ms: purchase.at_ms,
            line: purchase.lines.into_iter().nth(key.line()),
            buyer_id: purchase.buyer_id,
            buyer_name: self.accounts.rows.get(&UserKey::buyer(purchase.buyer_id))?.display_name.clone(),
        })
    }
}
