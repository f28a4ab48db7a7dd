//! Purchases and sales with their addresses and statuses.

use agora_proto::common::Refusal;
use agora_proto::customer::{ListPurchases, Purchase};
use agora_proto::message;
use agora_proto::orders::response::Body;
use agora_proto::orders::{HasBought, ListSales, Order, OrderPage, Sale, SalePage};

use crate::keys::LineKey;
use crate::limits::PURCHASES_SEARCHED;
use crate::state::CustomerDb;
use crate::tables::order_rows::Status;
use crate::validate;

impl CustomerDb {
    pub(super) fn list_orders(&self, query: &ListPurchases) -> Result<Body, Refusal> {
        let page = self.list_purchases(query)?;
        let orders = page.purchases.into_iter().map(|it| self.order(it)).collect::<Result<_, _>>()?;
        Ok(Body::OrderPage(message!(OrderPage {
            orders,
            next: page.next,
            items_purchased: page.items_purchased
        })))
    }

    fn order(&self, purchase: Purchase) -> Result<Order, Refusal> {
        let id = validate::purchase_id(&purchase.purchase_id)?;
        let lines = self.orders.lines_of(id, purchase.lines.len()).map(|line| line.to_wire()).collect();
        Ok(message!(Order { ship_to: self.address(purchase.buyer_id, id), purchase: Some(purchase), lines }))
    }

    pub(super) fn list_sold_lines(&self, query: &ListSales) -> Result<Body, Refusal> {
        let unknown = || Refusal::field("status", "must be paid, shipped, cancelled or refunded");
        let status = query.status.map(|status| Status::from_wire(status).ok_or_else(unknown)).transpose()?;
        let (keys, page) = self.list_sales(&query.page.unwrap_or_default(), status)?;
        let sales = keys.iter().zip(page.sales).map(|(key, sale)| {
            let (ship_to, state) = (self.address(sale.buyer_id, key.purchase), self.orders.line(key.line()));
            message!(Sale { sale: Some(sale), ship_to, state: Some(state.to_wire()) })
        });
        Ok(Body::SalePage(message!(SalePage { sales: sales.collect(), next: page.next })))
    }

    pub(super) fn has_bought(&self, query: &HasBought) -> Result<Body, Refusal> {
        let item = validate::item(query.item)?;
        let latest = self.purchases.ids_before(query.buyer_id, u64::MAX).take(PURCHASES_SEARCHED);
        let mut lines = latest.filter_map(|(_, purchase)| {
            let line = self.purchases.row(purchase)?.bought().iter().position(|line| line.item == item)?;
            Some(self.orders.line(LineKey { purchase, line: line.try_into().ok()? }))
        });
        Ok(Body::HasBought(lines.any(|line| line.status != Status::Cancelled)))
    }
}
