//! Purchases: a cart is frozen, then the purchase is completed or aborted. All three commands are idempotent
//! by purchase id, so any frontend can resume another's saga.

use agora_machine::Timestamp;
use agora_proto::common::{Code, Refusal};
use agora_proto::limits::{
    AUTHORIZATION_ID_CHARS, CART_LINES, ITEM_NAME_CHARS, PAGE_ITEMS_MAX, PRICE_MAX_CENTS,
};
use agora_proto::v1::customer::{
    AbortPurchase, BeginPurchase, CompletePurchase, GetPurchase, ListPurchases, Purchase, PurchaseCursor,
    PurchaseLine, PurchasePage, response::Body,
};

use crate::keys::{LineKey, PurchaseKey, TokenHash, UserKey};
use crate::limits::{PAGE_BYTES, PAGE_LINES_MAX, PURCHASES_MAX, REASON_CHARS};
use crate::state::CustomerDb;
use crate::tables::carts::Line;
use crate::tables::order_rows::Status;
use crate::tables::purchase_row::{BoughtLine, Outcome, PurchaseRow, Reason};
use crate::validate;

impl CustomerDb {
    pub(crate) fn begin_purchase(
        &mut self,
        now: Timestamp,
        command: &BeginPurchase,
    ) -> Result<Body, Refusal> {
        let token = validate::token_hash(&command.token_hash)?;
        let id = validate::purchase_id(&command.purchase_id)?;
        if let Some(row) = self.purchases.row(id) {
            self.check_owner(&row, token, now)?;
            if matches!(row.outcome, Outcome::Started { .. }) {
                self.purchases.unfinished.lease_to_runner(id, now);
            }
            return self.purchase(id);
        }
        let buyer_id = self.sessions.buyer(&token, now)?;
        if command.resume_only {
            return Err(Refusal::field("purchase_id", "must be that of a purchase that was begun"));
        }
        self.system.check_disk_space()?;
        let lines = self.carts.active_lines(&token).0;
        if lines.is_empty() {
            return Err(Refusal::new(Code::CartEmpty, "the cart is empty: add something first"));
        }
        if self.purchases.any_in_flight(token) {
            // Deduplication stores this refusal, hence the need for a new key.
            let detail = "another purchase of this session is under way: wait until it has ended, and then use a new \
                          Idempotency-Key";
            return Err(Refusal::new(Code::PurchaseConflict, detail));
        }
        if !self.system.cluster().has_history_store() && self.purchases.count() >= PURCHASES_MAX {
            return Err(Refusal::new(Code::RateLimited, "no more purchases can be recorded"));
        }
        let outcome = Outcome::Started { lines };
        self.purchases.begin(id, PurchaseRow { buyer_id, token, begun_ms: now.0, outcome }, now);
        self.purchases.set_date(id, now, self.system.date_ms(now));
        self.sessions.used(&token, now);
        self.purchase(id)
    }

    /// Only the same buyer may retry a purchase. The original session qualifies even after it has ended.
    fn check_owner(&self, row: &PurchaseRow, token: TokenHash, now: Timestamp) -> Result<(), Refusal> {
        let has_ended = row.token == token && self.sessions.active(&token, now).is_err();
        if has_ended || self.sessions.buyer(&token, now)? == row.buyer_id {
            Ok(())
        } else {
            Err(Refusal::new(Code::PurchaseConflict, "another buyer has a purchase of that id"))
        }
    }

    pub(crate) fn complete_purchase(
        &mut self,
        now: Timestamp,
        command: CompletePurchase,
    ) -> Result<Body, Refusal> {
        let id = validate::purchase_id(&command.purchase_id)?;
        let row = self.purchases.row(id).ok_or_else(purchase_not_found)?;
        let frozen = match &row.outcome {
            Outcome::Completed { .. } => return self.purchase(id),
            Outcome::Aborted { .. } => {
                return Err(Refusal::new(
                    Code::PurchaseConflict,
                    "the purchase was aborted: it can't be completed",
                ));
            }
            Outcome::Started { lines } => lines.clone(),
        };
        let lines = bought_lines(&frozen, command.lines)?;
        check_total(&lines, command.total_cents)?;
        validate::text("authorization_id", &command.authorization_id, AUTHORIZATION_ID_CHARS)?;

        for (bought, line) in lines.iter().zip(0..=u8::MAX) {
            self.record_event(now, LineKey { purchase: id, line }, bought, Status::Paid);
        }
        let (buyer_id, token) = (row.buyer_id, row.token);
        let outcome = Outcome::Completed {
            number: self.purchases.next_number(buyer_id),
            at_ms: now.0,
            lines,
            total_cents: command.total_cents,
            authorization_id: command.authorization_id,
        };
        self.purchases.end(id, &PurchaseRow { outcome, ..row });
        self.purchases.set_date(id, now, self.system.date_ms(now));
        self.accounts.add_items_purchased(buyer_id, frozen.iter().map(|line| u64::from(line.quantity)).sum());
        let session =
            self.sessions.rows.get(&token).filter(|session| session.user == UserKey::buyer(buyer_id));
        self.carts.subtract(session.map(|_| &token), buyer_id, id, &frozen);
        self.erase_address_of_late_purchase(buyer_id, id);
        self.purchase(id)
    }

    pub(crate) fn abort_purchase(&mut self, now: Timestamp, command: AbortPurchase) -> Result<Body, Refusal> {
        let id = validate::purchase_id(&command.purchase_id)?;
        let row = self.purchases.row(id).ok_or_else(purchase_not_found)?;
        let line_count = match &row.outcome {
            Outcome::Aborted { .. } => return self.purchase(id),
            Outcome::Completed { .. } => {
                return Err(Refusal::new(
                    Code::PurchaseConflict,
                    "the purchase was completed: it can't be aborted",
                ));
            }
            Outcome::Started { lines } => lines.len(),
        };
        let reason = reason(command.reason)?;
        let void_owed = command.void_owed || row.reservation_may_be_forgotten(now);
        let outcome = Outcome::Aborted { at_ms: now.0, lines: Vec::new(), reason };
        let aborted = PurchaseRow { outcome, ..row };
        self.carts.locks.remove(&id);
        self.orders.erase_address(id);
        self.orders.erase_details(id, line_count);
        if void_owed {
            self.purchases.end_owing(id, &aborted);
        } else {
            self.purchases.end(id, &aborted);
        }
        self.purchase(id)
    }

    pub(crate) fn get_purchase(&self, query: &GetPurchase) -> Result<Body, Refusal> {
        self.purchase(validate::purchase_id(&query.purchase_id)?)
    }

    pub(crate) fn list_purchases(&self, query: &ListPurchases) -> Result<PurchasePage, Refusal> {
        let (mut page, purchases) = self.page_of_purchases(query, |purchase| (purchase, 0))?;
        page.purchases = purchases;
        Ok(page)
    }

    /// A page without its purchases, and those as `show` gives them, along with the bytes that it has added.
    pub(crate) fn page_of_purchases<T>(
        &self,
        query: &ListPurchases,
        show: impl Fn(Purchase) -> (T, usize),
    ) -> Result<(PurchasePage, Vec<T>), Refusal> {
        let token = validate::token_hash(&query.token_hash)?;
        let limit = usize::try_from(query.limit).unwrap_or(usize::MAX);
        if query.limit == 0 || query.limit > PAGE_ITEMS_MAX {
            return Err(Refusal::field("limit", format!("must be 1 to {PAGE_ITEMS_MAX}")));
        }
        let buyer_id = self.sessions.buyer(&token, self.clock.now())?;
        let before = query.after.map_or(u64::MAX, |cursor| cursor.number);
        let items_purchased = self.accounts.items_purchased(buyer_id);
        let mut page = PurchasePage { items_purchased, ..PurchasePage::default() };
        let (mut shown, mut lines, mut bytes) = (Vec::new(), 0_usize, 0);
        let mut last = before;
        for (number, purchase) in self.purchases.completed_before(buyer_id, before) {
            lines = lines.saturating_add(purchase.lines.len());
            let full = shown.len() == limit || lines > PAGE_LINES_MAX || bytes >= PAGE_BYTES;
            if full && !shown.is_empty() {
                page.next = Some(PurchaseCursor { number: last });
                break;
            }
            let (purchase, added) = show(purchase);
            shown.push(purchase);
            (last, bytes) = (number, bytes + added);
        }
        Ok((page, shown))
    }

    pub(crate) fn purchase(&self, id: PurchaseKey) -> Result<Body, Refusal> {
        self.purchases.get(id).map(Body::Purchase).ok_or_else(purchase_not_found)
    }
}

pub(crate) fn purchase_not_found() -> Refusal {
    Refusal::new(Code::PurchaseNotFound, "there is no purchase of that id")
}

/// Validates the reserved lines, which must equal the frozen ones in any order.
fn bought_lines(frozen: &[Line], given: Vec<PurchaseLine>) -> Result<Vec<BoughtLine>, Refusal> {
    if given.len() > CART_LINES {
        return Err(Refusal::field("lines", format!("must be at most {CART_LINES}")));
    }
    let mut lines = given.into_iter().map(bought_line).collect::<Result<Vec<_>, _>>()?;
    lines.sort_by_key(|line| line.item);
    let same = lines
        .iter()
        .map(|line| (line.item, line.quantity))
        .eq(frozen.iter().map(|line| (line.item, line.quantity)));
    if same { Ok(lines) } else { Err(Refusal::field("lines", "must be those that the purchase froze")) }
}

fn bought_line(line: PurchaseLine) -> Result<BoughtLine, Refusal> {
    let item = validate::item(line.item)?;
    let quantity = validate::quantity(line.quantity)?;
    if line.price_cents == 0 || line.price_cents > PRICE_MAX_CENTS {
        return Err(Refusal::field("price_cents", format!("must be 1 to {PRICE_MAX_CENTS}")));
    }
    validate::text("name", &line.name, ITEM_NAME_CHARS)?;
    if line.seller_id == 0 {
        return Err(Refusal::field("seller_id", "must be a seller's id"));
    }
    Ok(BoughtLine {
        item,
        quantity,
        price_cents: line.price_cents,
        name: line.name,
        seller_id: line.seller_id,
    })
}

fn check_total(lines: &[BoughtLine], total_cents: u64) -> Result<(), Refusal> {
    let sum = lines.iter().try_fold(0_u64, |sum, line| {
        line.price_cents.checked_mul(u64::from(line.quantity)).and_then(|cents| sum.checked_add(cents))
    });
    if sum == Some(total_cents) {
        Ok(())
    } else {
        Err(Refusal::field("total_cents", "must be the sum of the lines"))
    }
}

/// Truncates a long reason instead of rejecting it, since an abort must not fail on that.
fn reason(given: Option<Refusal>) -> Result<Reason, Refusal> {
    let given = given.ok_or_else(|| Refusal::field("reason", "is missing"))?;
    match Code::try_from(given.code) {
        Ok(Code::Unspecified) | Err(_) => Err(Refusal::field("reason", "must have a known code")),
        Ok(code) => Ok(Reason {
            code: code.into(),
            detail: validate::truncate(given.detail, REASON_CHARS),
            field: validate::truncate(given.field, REASON_CHARS),
        }),
    }
}
