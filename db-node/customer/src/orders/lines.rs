//! Shipping, cancelling and refunding a line.
//!
//! The change of status is a refund's commit point, so the log decides a race between a cancel and a shipment. The
//! same command leases the remaining steps to its frontend, or offers an operator's to any. They only go forward.

use agora_machine::Timestamp;
use agora_proto::common::{Code, ItemId, Refusal};
use agora_proto::limits::{CART_LINES, TRACKING_CHARS};
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{
    AdvanceRefund, ChangeLine, ClaimPurchases, Done, LineChanged, Refund, RefundLines, RefundStep, Refunds,
    SetTracking,
};
use bytes::Bytes;

use crate::keys::{LineKey, SaleKey, UserKey};
use crate::recovery::parse_claim;
use crate::state::CustomerDb;
use crate::tables::order_rows::{LineRow, Status, Step};
use crate::tables::purchase_row::{BoughtLine, bought_to_wire};
use crate::tables::purchases::sales;
use crate::validate;

/// A line of a completed purchase.
struct Found {
    sale: SaleKey,
    buyer_id: u64,
    bought: BoughtLine,
}

impl CustomerDb {
    pub(crate) fn change_line(&mut self, now: Timestamp, command: ChangeLine) -> Result<Body, Refusal> {
        let token = validate::token_hash(&command.token_hash)?;
        let to = Status::from_wire(command.to).filter(|to| *to != Status::Paid);
        let to = to.ok_or_else(|| Refusal::field("to", "must be shipped, cancelled or refunded"))?;
        check_tracking(&command.tracking)?;
        let user = self.sessions.active(&token, now)?.user;
        let found = self.find_line(&command.purchase_id, command.item)?;
        let (key, seller) = (found.sale.line(), UserKey::seller(found.sale.seller));
        if user != if to == Status::Cancelled { UserKey::buyer(found.buyer_id) } else { seller } {
            return Err(line_not_found());
        }
        let row = self.transition(now, found, &command, to)?;
        self.sessions.used(&token, now);
        Ok(Body::LineChanged(LineChanged { refund: self.refund(key, &row) }))
    }

    pub(crate) fn refund_lines(&mut self, now: Timestamp, command: &RefundLines) -> Result<Body, Refusal> {
        if command.items.len() > CART_LINES {
            return Err(Refusal::field("items", format!("must be at most {CART_LINES}")));
        }
        let lines = command.items.iter().map(|item| self.find_line(&command.purchase_id, Some(*item)));
        let change = ChangeLine { restock: command.restock, ..ChangeLine::default() };
        for found in lines.collect::<Result<Vec<_>, _>>()? {
            let key = found.sale.line();
            // The only obstacle is an earlier refund or cancellation.
            if self.transition(now, found, &change, Status::Refunded).is_ok() {
                self.orders.refunds.offer(key);
            }
        }
        Ok(Body::Done(Done {}))
    }

    fn transition(
        &mut self,
        now: Timestamp,
        Found { sale, buyer_id, bought }: Found,
        change: &ChangeLine,
        to: Status,
    ) -> Result<LineRow, Refusal> {
        let (key, old) = (sale.line(), self.orders.line(sale.line()));
        check_transition(old.status, to)?;
        let row = LineRow {
            status: to,
            tracking: if to == Status::Shipped { change.tracking.clone() } else { old.tracking },
            restock: to == Status::Cancelled || to == Status::Refunded && change.restock,
            pending: to.is_refund().then_some(Step::Return),
        };
        self.orders.change(&mut self.purchases, sale, old.status, &row);
        self.record_event(now, key, &bought, to);
        if to.is_refund() {
            assert!(!self.orders.refunds.contains(key), "{key:?} is refunded twice");
            self.orders.refunds.lease_to_runner(key, now);
        }
        if row.restock {
            self.accounts.subtract_items_purchased(buyer_id, bought.quantity.into());
        }
        self.erase_address_if_due(key.purchase);
        Ok(row)
    }

    pub(crate) fn set_tracking(&mut self, now: Timestamp, command: SetTracking) -> Result<Body, Refusal> {
        let token = validate::token_hash(&command.token_hash)?;
        check_tracking(&command.tracking)?;
        let user = self.sessions.active(&token, now)?.user;
        let key = self.find_sale(user, &command.purchase_id, command.item)?.line();
        let row = self.orders.line(key);
        if row.status != Status::Shipped {
            return Err(Refusal::new(Code::PurchaseConflict, "only a shipped line has tracking to correct"));
        }
        self.orders.lines.insert(&key, &LineRow { tracking: command.tracking, ..row });
        self.sessions.used(&token, now);
        Ok(Body::Done(Done {}))
    }

    pub(crate) fn advance_refund(&mut self, command: &AdvanceRefund) -> Result<Body, Refusal> {
        let key = self.find_line(&command.purchase_id, command.item)?.sale.line();
        let row = self.orders.line(key);
        let pending = match (row.pending, command.done()) {
            (Some(Step::Return), RefundStep::Return) => Some(Step::Repay),
            (Some(Step::Repay), RefundStep::Repay) => None,
            (Some(Step::Repay), RefundStep::Return) | (None, RefundStep::Return | RefundStep::Repay)
                if row.status.is_refund() =>
            {
                return Ok(Body::Done(Done {}));
            }
            _ => {
                return Err(Refusal::new(
                    Code::PurchaseConflict,
                    "the line's refund has not reached that step",
                ));
            }
        };
        self.orders.lines.insert(&key, &LineRow { pending, ..row });
        if pending.is_some() {
            self.orders.refunds.awaits_payment(key)
        } else {
            self.orders.refunds.finish(key)
        }
        Ok(Body::Done(Done {}))
    }

    pub(crate) fn claim_refunds(
        &mut self,
        now: Timestamp,
        command: &ClaimPurchases,
    ) -> Result<Body, Refusal> {
        let (claim, pending, limit) = parse_claim(command)?;
        let claimed = self.orders.refunds.claim(claim, pending, now, limit);
        let refunds =
            claimed.into_iter().filter_map(|key| self.refund(key, &self.orders.line(key))).collect();
        Ok(Body::Refunds(Refunds { refunds }))
    }

    /// The refund of a line, if it was cancelled or refunded.
    pub(crate) fn refund(&self, key: LineKey, row: &LineRow) -> Option<Refund> {
        let purchase = row.status.is_refund().then(|| self.purchases.row(key.purchase))??;
        Some(Refund {
            purchase_id: Bytes::copy_from_slice(&key.purchase.0),
            line: purchase.bought().get(usize::from(key.line)).map(bought_to_wire),
            restock: row.restock,
            pending: row.pending_to_wire(),
            cancelled_by: (row.status == Status::Cancelled
                && self.system.cluster().version >= agora_machine::QUOTES)
                .then_some(purchase.buyer_id),
        })
    }

    /// The refund of a purchase's line, finished or not.
    pub fn find_refund(&self, purchase_id: [u8; 16], item: ItemId) -> Option<Refund> {
        let key = self.find_line(&Bytes::copy_from_slice(&purchase_id), Some(item)).ok()?.sale.line();
        self.refund(key, &self.orders.line(key))
    }

    /// A line that this user has sold.
    pub(super) fn find_sale(
        &self,
        seller: UserKey,
        purchase_id: &Bytes,
        item: Option<ItemId>,
    ) -> Result<SaleKey, Refusal> {
        let sale = self.find_line(purchase_id, item)?.sale;
        if seller == UserKey::seller(sale.seller) { Ok(sale) } else { Err(line_not_found()) }
    }

    fn find_line(&self, purchase_id: &Bytes, item: Option<ItemId>) -> Result<Found, Refusal> {
        let (id, item) = (validate::purchase_id(purchase_id)?, validate::item(item)?);
        let row = self.purchases.row(id).ok_or_else(line_not_found)?;
        let found = row.bought().iter().zip(sales(id, &row)).find(|(line, _)| line.item == item);
        let (line, sale) = found.ok_or_else(line_not_found)?;
        Ok(Found { sale, buyer_id: row.buyer_id, bought: line.clone() })
    }
}

fn check_tracking(note: &str) -> Result<(), Refusal> {
    if note.is_empty() { Ok(()) } else { validate::text("tracking", note, TRACKING_CHARS) }
}

fn check_transition(from: Status, to: Status) -> Result<(), Refusal> {
    let detail = match (from, to) {
        (Status::Paid, _) | (Status::Shipped, Status::Refunded) => return Ok(()),
        (Status::Shipped, Status::Cancelled) => "the line is already shipped: ask its seller for a refund",
        (Status::Shipped, _) => "the line is already shipped",
        (Status::Cancelled, _) => "the line is already cancelled",
        (Status::Refunded, _) => "the line is already refunded",
    };
    Err(Refusal::new(Code::PurchaseConflict, detail))
}

/// Also for strangers, who must not learn that the purchase exists.
pub(super) fn line_not_found() -> Refusal {
    Refusal::new(Code::PurchaseNotFound, "you have no order with that purchase id and item")
}
