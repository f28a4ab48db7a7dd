//! What happens to a line after its purchase: its seller ships or refunds it, and its buyer cancels it.
//!
//! The seller's task makes the calls of both parties, so that they really race. The buyer's calls are those of a
//! second client, which borrows the buyer's session.

use agora_checker::history::{Action, Answer, LineChange, LineId, LineSeen};
use agora_clients::SellerClient;
use agora_clients::model::{DetailedSalePage, OrderPage, Page, Restock};
use futures::TryFutureExt;
use rand::Rng;

use super::account::nothing;
use super::driver::Driver;
use super::market::Sold;

/// Makes two changes to the line, which may conflict, and reads it back.
pub(super) async fn fulfill(sold: &Sold, selling: &Driver, seller: &SellerClient, buying: &mut Driver) {
    buying.session = sold.session;
    let rng = &mut buying.rng;
    let (script, is_read_by_buyer) = (rng.random_range(0..10), rng.random());
    let cancel = &LineChange::Cancel;
    let ship = &LineChange::Ship(format!("parcel {}", rng.random::<u32>()));
    let refund = &LineChange::Refund(if rng.random() { Restock::Yes } else { Restock::No });
    let line = Line { sold, selling, seller, buying };
    match script {
        0..3 => line.race(cancel, ship).await,
        3 => line.race(cancel, refund).await,
        4 => line.in_turn(cancel, ship).await,
        5 => line.in_turn(ship, cancel).await,
        6 => line.in_turn(refund, refund).await,
        _ => line.in_turn(ship, refund).await,
    }
    if is_read_by_buyer { line.read_as_buyer().await } else { line.read_as_seller().await }
}

struct Line<'a> {
    sold: &'a Sold,
    selling: &'a Driver,
    seller: &'a SellerClient,
    buying: &'a Driver,
}

impl Line<'_> {
    fn key(&self) -> String {
        LineId::new(&self.sold.purchase_id, self.sold.item).key()
    }

    async fn race(&self, of_buyer: &LineChange, of_seller: &LineChange) {
        tokio::join!(self.change(of_buyer), self.change(of_seller));
    }

    async fn in_turn(&self, first: &LineChange, second: &LineChange) {
        self.change(first).await;
        self.change(second).await;
    }

    async fn change(&self, change: &LineChange) {
        let (Sold { purchase_id, item, buyer, .. }, seller) = (self.sold, self.seller);
        let call = |key: String| async move {
            let changed = match change {
                LineChange::Cancel => buyer.with_key(key).cancel(purchase_id, *item).await,
                LineChange::Ship(note) => seller.with_key(key).ship(purchase_id, *item, Some(note)).await,
                LineChange::Refund(restock) => {
                    seller.with_key(key).refund(purchase_id, *item, *restock).await
                }
            };
            changed.map(nothing)
        };
        let driver = if *change == LineChange::Cancel { self.buying } else { self.selling };
        driver.write(change.action(), self.key(), call).await;
    }

    /// Like [`Self::read_as_seller`], it shows nothing if the line is no longer on the first page.
    async fn read_as_buyer(&self) {
        let Sold { purchase_id, item, buyer, .. } = self.sold;
        let seen = |page: &OrderPage| {
            let order = page.orders.iter().find(|order| order.purchase_id == *purchase_id)?;
            let line = order.lines.iter().find(|it| it.line.item_id == *item)?;
            Some(LineSeen::new(&line.state, order.ship_to.as_ref()).answer())
        };
        let answer = |page| seen(&page).unwrap_or(Answer::Nothing);
        self.buying.read(Action::GetKeyword, self.key(), buyer.orders(&Page::default()).map_ok(answer)).await;
    }

    async fn read_as_seller(&self) {
        let (Sold { purchase_id, item, .. }, first) = (self.sold, Page::default());
        let answer = |page: DetailedSalePage| {
            let sale =
                page.sales.iter().find(|it| it.sale.purchase_id == *purchase_id && it.sale.item_id == *item);
            sale.map_or(Answer::Nothing, |it| LineSeen::new(&it.state, it.ship_to.as_ref()).answer())
        };
        let call = self.seller.detailed_sales(None, &first).map_ok(answer);
        self.selling.read(Action::GetKeyword, self.key(), call).await;
    }
}
