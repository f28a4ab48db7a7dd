//! Purchases and sales with their addresses and statuses. A seller's sales are the lines of completed purchases,
//! newest first.

use agora_proto::common::Refusal;
use agora_proto::limits::PAGE_ITEMS_MAX;
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{
    GetSoldLine, HasBought, ListPurchases, ListSales, ListSoldLines, Order, OrderPage, Purchase, Sale,
    SaleCursor, SalePage, SoldLine, SoldLinePage,
};
use prost::Message;

use crate::keys::{LineKey, PurchaseKey, SaleKey, UserKey};
use crate::limits::PURCHASES_SEARCHED;
use crate::orders::lines::line_not_found;
use crate::state::CustomerDb;
use crate::tables::order_rows::Status;
use crate::tables::purchases::sales;
use crate::validate;

impl CustomerDb {
    pub(crate) fn list_orders(&self, query: &ListPurchases) -> Result<Body, Refusal> {
        let (page, orders) = self.page_of_purchases(query, |purchase| {
            let order = self.order(purchase);
            let bytes = order.details.iter().map(Message::encoded_len).sum();
            (order, bytes)
        })?;
        Ok(Body::OrderPage(OrderPage { orders, next: page.next, items_purchased: page.items_purchased }))
    }

    pub(super) fn order(&self, purchase: Purchase) -> Order {
        let (lines, details) = (self.line_states(&purchase), self.line_details(&purchase));
        Order {
            ship_to: self.address(purchase.buyer_id, PurchaseKey::of(&purchase)),
            purchase: Some(purchase),
            lines,
            details: details.into_iter().flatten().collect(),
        }
    }

    pub(crate) fn list_sold_lines(
        &self,
        query: &ListSoldLines,
        order: Option<PurchaseKey>,
    ) -> Result<Body, Refusal> {
        let unknown = || Refusal::field("status", "must be paid, shipped, cancelled or refunded");
        let status = query.status.map(|status| Status::from_wire(status).ok_or_else(unknown)).transpose()?;
        let page = self.list_sales(&query.page.unwrap_or_default(), status, order)?;
        Ok(Body::SoldLinePage(self.sold_lines(page)))
    }

    pub(super) fn sold_lines(&self, (keys, page): (Vec<SaleKey>, SalePage)) -> SoldLinePage {
        let sales = keys.iter().zip(page.sales).map(|(key, sale)| self.sold_line(key, sale));
        SoldLinePage { sales: sales.collect(), next: page.next }
    }

    pub(crate) fn get_sold_line(&self, query: &GetSoldLine) -> Result<Body, Refusal> {
        let key = self.find_sale(UserKey::seller(query.seller_id), &query.purchase_id, query.item)?;
        Ok(Body::SoldLine(self.sold_line(&key, self.sale(&key).ok_or_else(line_not_found)?).into()))
    }

    fn sold_line(&self, key: &SaleKey, sale: Sale) -> SoldLine {
        let (ship_to, state) = (self.address(sale.buyer_id, key.purchase), self.orders.line(key.line()));
        let details = sale.line.as_ref().and_then(|line| self.details(key.line(), line));
        SoldLine { sale: Some(sale), ship_to, state: Some(state.to_wire()), details }
    }

    pub(crate) fn has_bought(&self, query: &HasBought) -> Result<Body, Refusal> {
        let item = validate::item(query.item)?;
        let latest = self.purchases.ids_before(query.buyer_id, u64::MAX).take(PURCHASES_SEARCHED);
        let mut lines = latest.filter_map(|(_, purchase)| {
            let line = self.purchases.row(purchase)?.bought().iter().position(|line| line.item == item)?;
            Some(self.orders.line(LineKey { purchase, line: line.try_into().ok()? }))
        });
        Ok(Body::HasBought(lines.any(|line| line.status != Status::Cancelled)))
    }

    /// A page of the sales with this status and of this order, or of any, and the key of each.
    pub(crate) fn list_sales(
        &self,
        query: &ListSales,
        status: Option<Status>,
        order: Option<PurchaseKey>,
    ) -> Result<(Vec<SaleKey>, SalePage), Refusal> {
        if !(1..=PAGE_ITEMS_MAX).contains(&query.limit) {
            return Err(Refusal::field("limit", format!("must be 1 to {PAGE_ITEMS_MAX}")));
        }
        let SaleCursor { time, tiebreak } = query.after.unwrap_or(SaleCursor { time: u64::MAX, tiebreak: 0 });
        let (older, limit) = (SaleKey::before(query.seller_id, (time, tiebreak)), query.limit as usize);
        let is_wanted = |each: &Status| status.is_none_or(|wanted| wanted == *each);
        let mut keys: Vec<_> = if let Some(id) = order {
            let row = self.purchases.row(id);
            let own =
                row.iter().flat_map(|row| sales(id, row)).filter(|key| (older.0..older.1).contains(key));
            own.filter(|key| is_wanted(&self.orders.line(key.line()).status)).collect()
        } else {
            let statuses = Status::ALL.into_iter().filter(is_wanted);
            statuses.flat_map(|status| self.orders.sales(&self.purchases, status, older, limit + 1)).collect()
        };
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
