//! A reservation holds stock for all lines of a purchase or for none. It ends once, by commit, release or
//! expiry.
//!
//! A hold expires exactly at its log time. A commit or retry from then on finds it released, so no outcome
//! depends on when sweeps run. The units return to sale at the next sweep or access.

use std::sync::Arc;

use agora_machine::{EVENTS, Timestamp};
use agora_proto::Cents;
use agora_proto::common::{Code, ItemId, Refusal};
use agora_proto::limits::{CART_LINE_UNITS, CART_LINES, RESERVATION_HOLD};
use agora_proto::quote::{self, QuotedLine};
use agora_proto::v1::product::ReserveLine;
use agora_proto::v1::product::response::Body;
use agora_sabotage::Guarantee;

use crate::bounds::{FORGET_ALONG, MARKS_MAX, RESERVATIONS_MAX};
use crate::rows::books::Movement;
use crate::rows::details::Details;
use crate::rows::item::ItemKey;
use crate::rows::rating::Rating;
use crate::rows::reservation::{Line, PurchaseId, Reservation, Status};
use crate::state::ProductDb;
use crate::validate;

impl ProductDb {
    /// Holds all lines, unless they differ from the quoted `terms`. A retry returns the reservation's current state.
    pub(crate) fn reserve(
        &mut self,
        now: Timestamp,
        id: PurchaseId,
        buyer: u64,
        lines: &[ReserveLine],
        terms: Option<&[u8]>,
    ) -> Result<Body, Refusal> {
        let wanted = sorted_lines(lines)?;
        if let Some(existing) = self.reservation_at(now, id) {
            return existing.check_retry(buyer, &wanted).map(|()| Body::Reservation(existing.to_proto(id)));
        }
        if self.limited_reservations() >= RESERVATIONS_MAX {
            return Err(validate::full("reservations"));
        }
        let lines =
            wanted.iter().map(|(key, quantity)| self.line(*key, *quantity)).collect::<Result<Vec<_>, _>>()?;
        if terms.is_some_and(|terms| terms != self.terms(&lines)) {
            return Err(not_as_quoted(&lines));
        }
        for line in &lines {
            self.move_units(line.item, Movement::Hold, line.quantity.into());
        }
        self.update_books(|books| books.held += 1);
        if self.system.cluster().version >= EVENTS {
            let details =
                |line: &Line| self.details.get(line.item).map(Details::for_order).unwrap_or_default();
            self.reservations.details.insert(&id, &lines.iter().map(details).collect());
        }
        let expires_ms = now.0.saturating_add(RESERVATION_HOLD.as_millis() as u64);
        let held = Reservation {
            buyer,
            standing: Status::Held,
            lines,
            expires_ms,
            ended_ms: 0,
            authorization_id: "".into(),
        };
        Ok(Body::Reservation(self.add_reservation(now, id, held).to_proto(id)))
    }

    /// The reservations that count against the table's limit.
    fn limited_reservations(&self) -> usize {
        let is_on_disk = self.system.cluster().has_history_store();
        if is_on_disk { self.reservations.held.len() } else { self.reservations.count() }
    }

    /// A line of a new reservation, if the stock suffices.
    fn line(&self, key: ItemKey, quantity: u32) -> Result<Line, Refusal> {
        let id = ItemId::from(key);
        let short =
            |detail| Refusal { field: "lines".into(), ..Refusal::new(Code::InsufficientStock, detail) };
        let item = self.shown(key).ok_or_else(|| short(format!("item {id} is no longer on sale")))?;
        if item.quantity < u64::from(quantity) {
            let left = item.quantity;
            return Err(short(format!(
                "item {id} has {left} units on sale, fewer than the {quantity} wanted"
            )));
        }
        let (price_cents, name, seller) = (item.price_cents, item.name.as_str().into(), item.seller);
        Ok(Line { item: key, quantity, price_cents, name, seller })
    }

    fn terms(&self, lines: &[Line]) -> [u8; 16] {
        quote::terms(lines.iter().filter_map(|line| {
            let (item, details) = (self.offered(line.item)?, self.details.get(line.item));
            Some(QuotedLine {
                item: line.item.into(),
                quantity: line.quantity,
                price_cents: item.price_cents,
                condition: item.condition.into(),
                name: &item.name,
                title: details.map_or("", |details| &details.title),
                image_url: details.map_or("", |details| &details.image_url),
            })
        }))
    }

    /// Sells the units and credits their sellers. Idempotent. The payment is recorded too, so that any
    /// frontend can complete the purchase.
    pub(crate) fn commit_reservation(
        &mut self,
        now: Timestamp,
        id: PurchaseId,
        authorization_id: &str,
    ) -> Result<Body, Refusal> {
        validate::authorization_id(authorization_id)?;
        let reservation = self.reservation_at(now, id).filter(|found| found.standing != Status::Released);
        let Some(reservation) = reservation else {
            return Err(Refusal::new(
                Code::ReservationNotFound,
                "there is no such reservation, or it was released",
            ));
        };
        if reservation.standing == Status::Committed {
            return Ok(Body::Reservation(reservation.to_proto(id)));
        }
        for line in &reservation.lines {
            self.move_units(line.item, Movement::Sell, line.quantity.into());
            self.update_rating(line.seller, |rating: &mut Rating| {
                rating.items_sold += u64::from(line.quantity)
            });
        }
        let paid = Reservation { authorization_id: authorization_id.into(), ..(*reservation).clone() };
        Ok(Body::Reservation(self.end_reservation(now, id, &paid, Status::Committed).to_proto(id)))
    }

    /// Returns held units to sale. An ended reservation is returned unchanged. An unknown id gets a
    /// tombstone, which blocks a late reservation.
    pub(crate) fn release_reservation(&mut self, now: Timestamp, id: PurchaseId) -> Result<Body, Refusal> {
        let Some(reservation) = self.reservation_at(now, id) else {
            return self.add_tombstone(now, id);
        };
        match reservation.standing {
            Status::Held => Ok(Body::Reservation(self.release(now, id, &reservation).to_proto(id))),
            Status::Released | Status::Committed => Ok(Body::Reservation(reservation.to_proto(id))),
        }
    }

    fn add_tombstone(&mut self, now: Timestamp, id: PurchaseId) -> Result<Body, Refusal> {
        if self.limited_reservations() >= RESERVATIONS_MAX + MARKS_MAX {
            return Err(validate::full("reservations"));
        }
        let tombstone = Reservation {
            buyer: 0,
            standing: Status::Released,
            lines: Vec::new(),
            expires_ms: 0,
            ended_ms: now.0,
            authorization_id: "".into(),
        };
        Ok(Body::Reservation(self.add_reservation(now, id, tombstone).to_proto(id)))
    }

    /// Looks a reservation up, and releases it first if it has expired.
    fn reservation_at(&mut self, now: Timestamp, id: PurchaseId) -> Option<Arc<Reservation>> {
        let reservation = self.reservations.get(id)?;
        if reservation.standing == Status::Held && reservation.expires_ms <= now.0 {
            return Some(self.release(now, id, &reservation));
        }
        Some(reservation)
    }

    fn release(&mut self, now: Timestamp, id: PurchaseId, held: &Reservation) -> Arc<Reservation> {
        for line in &held.lines {
            if !agora_sabotage::breaks(Guarantee::UnitsComeBack) {
                self.move_units(line.item, Movement::Unhold, line.quantity.into());
            }
        }
        self.end_reservation(now, id, held, Status::Released)
    }

    fn end_reservation(
        &mut self,
        now: Timestamp,
        id: PurchaseId,
        held: &Reservation,
        standing: Status,
    ) -> Arc<Reservation> {
        self.update_books(|books| books.held -= 1);
        self.reservations.put(id, Reservation { standing, ended_ms: now.0, ..held.clone() })
    }

    /// Stores a new reservation and sweeps a few old ones.
    fn add_reservation(&mut self, now: Timestamp, id: PurchaseId, new: Reservation) -> Arc<Reservation> {
        let kept = self.reservations.put(id, new);
        self.sweep_reservations(now, FORGET_ALONG);
        kept
    }

    /// Releases expired holds and deletes old released rows, up to `most` in all.
    pub(crate) fn sweep_reservations(&mut self, now: Timestamp, most: usize) {
        for _ in 0..most {
            let Some(due) = self.reservations.first_due().filter(|(due_ms, _)| *due_ms <= now.0) else {
                return;
            };
            match self.reservations.held.get(&due.1).cloned() {
                Some(held) => drop(self.release(now, due.1, &held)),
                None => self.reservations.remove(due, Status::Released),
            }
        }
    }
}

impl Reservation {
    /// Checks that a retry has the same buyer and lines.
    fn check_retry(&self, buyer: u64, wanted: &[(ItemKey, u32)]) -> Result<(), Refusal> {
        let conflict = |detail: &str| Err(Refusal::new(Code::PurchaseConflict, detail));
        if self.lines.is_empty() {
            return conflict("the purchase was released before its stock was reserved");
        }
        let same_lines = self.lines.iter().map(|line| (line.item, line.quantity)).eq(wanted.iter().copied());
        if self.buyer == buyer && same_lines {
            Ok(())
        } else {
            conflict("the purchase has reserved other lines")
        }
    }
}

fn not_as_quoted(lines: &[Line]) -> Refusal {
    let amounts = lines.iter().map(|line| line.price_cents.saturating_mul(line.quantity.into()));
    let total = Cents(amounts.fold(0, u64::saturating_add));
    let detail = format!("the cart is no longer as it was shown, and costs {total} now; nothing was bought");
    Refusal::new(Code::PriceChanged, detail)
}

/// Validates the lines and sorts them by item.
fn sorted_lines(lines: &[ReserveLine]) -> Result<Vec<(ItemKey, u32)>, Refusal> {
    if lines.is_empty() || lines.len() > CART_LINES {
        return Err(Refusal::field("lines", format!("from 1 to {CART_LINES} lines, not {}", lines.len())));
    }
    let mut wanted = Vec::with_capacity(lines.len());
    for line in lines {
        let item = line.item.ok_or_else(|| Refusal::new(Code::MalformedRequest, "a line without an item"))?;
        if !(1..=CART_LINE_UNITS).contains(&line.quantity) {
            let detail = format!("item {item}: from 1 to {CART_LINE_UNITS} units, not {}", line.quantity);
            return Err(Refusal::field("lines", detail));
        }
        wanted.push((ItemKey::from(item), line.quantity));
    }
    wanted.sort_unstable();
    match wanted.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        Some(pair) => Err(Refusal::field("lines", format!("item {} has two lines", ItemId::from(pair[0].0)))),
        None => Ok(wanted),
    }
}
