//! The purchase table: purchases in flight, each buyer's history, and recent aborts.

use agora_machine::{CorruptRecord, Record, Table, TableId, Timestamp};
use agora_proto::common::{self, Refusal};
use agora_proto::customer::{Purchase, PurchaseLine, PurchaseState};
use agora_proto::limits::RESERVATION_KEPT;
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::keys::{ItemKey, PurchaseKey, SaleKey, TokenHash};
use crate::limits::{PURCHASE_KEPT, ms};
use crate::tables::carts::Line;
use crate::tables::unfinished::{Pending, Unfinished};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PurchaseRow {
    pub buyer_id: u64,
    /// The session that began it, which may have ended since.
    pub token: TokenHash,
    pub begun_ms: u64,
    pub outcome: Outcome,
}

/// Part of the disk format: only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The lines are frozen and the saga is running.
    Started { lines: Vec<Line> },
    /// `number` is its position in the buyer's history.
    Completed { number: u64, at_ms: u64, lines: Vec<BoughtLine>, total_cents: u64, authorization_id: String },
    /// `lines` is left empty: nothing reads it, and failed purchases would be a free way to consume memory.
    Aborted { at_ms: u64, lines: Vec<Line>, reason: Reason },
}

/// A line with the details from its reservation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BoughtLine {
    pub item: ItemKey,
    pub quantity: u32,
    pub price_cents: u64,
    pub name: String,
    pub seller_id: u64,
}

/// The refusal that aborted a purchase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reason {
    pub code: i32,
    pub detail: String,
    pub field: String,
}

impl PurchaseRow {
    pub(crate) fn ended_ms(&self) -> Option<u64> {
        match &self.outcome {
            Outcome::Started { .. } => None,
            Outcome::Completed { at_ms, .. } | Outcome::Aborted { at_ms, .. } => Some(*at_ms),
        }
    }

    fn aborted_ms(&self) -> Option<u64> {
        match &self.outcome {
            Outcome::Aborted { at_ms, .. } => Some(*at_ms),
            Outcome::Started { .. } | Outcome::Completed { .. } => None,
        }
    }

    /// Whether the reservation may have been deleted, which leaves it unknown whether a payment was
    /// requested. Uses half the retention time, since the product database has its own clock.
    pub(crate) fn reservation_may_be_forgotten(&self, now: Timestamp) -> bool {
        now.0.saturating_sub(self.begun_ms) >= ms(RESERVATION_KEPT) / 2
    }

    pub(crate) fn line_count(&self) -> usize {
        match &self.outcome {
            Outcome::Started { lines } | Outcome::Aborted { lines, .. } => lines.len(),
            Outcome::Completed { lines, .. } => lines.len(),
        }
    }

    fn to_wire(&self, id: PurchaseKey) -> Purchase {
        let mut purchase = Purchase {
            purchase_id: Bytes::copy_from_slice(&id.0),
            buyer_id: self.buyer_id,
            at_ms: self.begun_ms,
            ..Purchase::default()
        };
        match &self.outcome {
            Outcome::Started { lines } => {
                purchase.set_state(PurchaseState::Started);
                purchase.lines = lines.iter().map(frozen_to_wire).collect();
            }
            Outcome::Completed { at_ms, lines, total_cents, authorization_id, .. } => {
                purchase.set_state(PurchaseState::Completed);
                purchase.lines = lines.iter().map(bought_to_wire).collect();
                purchase.total_cents = *total_cents;
                purchase.at_ms = *at_ms;
                purchase.authorization_id.clone_from(authorization_id);
            }
            Outcome::Aborted { reason, .. } => {
                purchase.set_state(PurchaseState::Aborted);
                let Reason { code, detail, field } = reason.clone();
                purchase.reason = Some(Refusal { code, detail, field });
            }
        }
        purchase
    }
}

fn frozen_to_wire(line: &Line) -> PurchaseLine {
    let item = Some(common::ItemId::from(line.item));
    PurchaseLine { item, quantity: line.quantity, ..PurchaseLine::default() }
}

fn bought_to_wire(line: &BoughtLine) -> PurchaseLine {
    PurchaseLine {
        item: Some(line.item.into()),
        quantity: line.quantity,
        price_cents: line.price_cents,
        name: line.name.clone(),
        seller_id: line.seller_id,
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Purchases {
    pub(crate) rows: Table<PurchaseKey, PurchaseRow>,
    /// Calendar dates, where they differ from the recorded time after a clock step or an outage.
    pub(crate) dates: Table<PurchaseKey, u64>,
    /// Completed purchases by buyer and number.
    history: OrdMap<(u64, u64), PurchaseKey>,
    /// Their lines, by seller.
    pub(crate) sales: OrdSet<SaleKey>,
    /// Purchases in flight, by session.
    started: OrdSet<(TokenHash, PurchaseKey)>,
    /// Aborted and settled purchases, by abort time.
    expiring: OrdSet<(u64, PurchaseKey)>,
    /// Purchases in flight, and aborted ones that owe a void.
    pub(crate) unfinished: Unfinished,
}

impl Purchases {
    pub(crate) fn new(id: TableId, unfinished: TableId, dates: TableId) -> Self {
        Purchases {
            rows: Table::new(id),
            dates: Table::new(dates),
            history: OrdMap::new(),
            sales: OrdSet::new(),
            started: OrdSet::new(),
            expiring: OrdSet::new(),
            unfinished: Unfinished::new(unfinished),
        }
    }

    /// Adds a purchase, leased to the frontend that began it.
    pub(crate) fn begin(&mut self, id: PurchaseKey, row: PurchaseRow, now: Timestamp) {
        self.unfinished.lease_to_runner(id, now);
        self.put(id, row);
    }

    /// Ends a purchase and its lease.
    pub(crate) fn end(&mut self, id: PurchaseKey, row: PurchaseRow) {
        self.unfinished.finish(id);
        self.put(id, row);
    }

    /// Ends a purchase whose payment the leaseholder must still void.
    pub(crate) fn end_owing(&mut self, id: PurchaseKey, row: PurchaseRow) {
        self.unfinished.owes_void(id);
        self.put(id, row);
    }

    /// Records that an aborted purchase's payment was voided.
    pub(crate) fn settle(&mut self, id: PurchaseKey) {
        if let Some(row) = self.rows.get(&id).cloned().filter(|_| self.unfinished.contains(id)) {
            self.end(id, row);
        }
    }

    /// Inserts or replaces a row.
    fn put(&mut self, id: PurchaseKey, row: PurchaseRow) {
        self.remove(id);
        self.index_row(id, &row);
        self.rows.insert(id, row);
    }

    fn remove(&mut self, id: PurchaseKey) {
        let Some(old) = self.rows.remove(&id) else { return };
        match old.outcome {
            Outcome::Started { .. } => drop(self.started.remove(&(old.token, id))),
            Outcome::Completed { number, .. } => drop(self.history.remove(&(old.buyer_id, number))),
            Outcome::Aborted { at_ms, .. } => drop(self.expiring.remove(&(at_ms, id))),
        }
    }

    /// The purchase in wire form.
    pub(crate) fn get(&self, id: PurchaseKey) -> Option<Purchase> {
        let row = self.rows.get(&id)?;
        let void_owed = row.aborted_ms().is_some() && self.unfinished.contains(id);
        let purchase = row.to_wire(id);
        Some(Purchase {
            void_owed,
            at_ms: self.dates.get(&id).copied().unwrap_or(purchase.at_ms),
            ..purchase
        })
    }

    /// Dates a purchase that is begun or completed now.
    pub(crate) fn set_date(&mut self, id: PurchaseKey, now: Timestamp, date_ms: u64) {
        if date_ms == now.0 {
            self.dates.remove(&id);
        } else {
            self.dates.insert(id, date_ms);
        }
    }

    /// Indexes a row. Returns any other purchase with the same buyer and number.
    fn index_row(&mut self, id: PurchaseKey, row: &PurchaseRow) -> Option<PurchaseKey> {
        match row.outcome {
            Outcome::Started { .. } => {
                self.started.insert((row.token, id));
                None
            }
            Outcome::Completed { number, at_ms, ref lines, .. } => {
                let sales = lines.iter().zip(0..=u8::MAX);
                self.sales.extend(sales.map(|(line, at)| SaleKey::new(line.seller_id, at_ms, id, at)));
                self.history.insert((row.buyer_id, number), id)
            }
            Outcome::Aborted { at_ms, .. } => {
                if !self.unfinished.contains(id) {
                    self.expiring.insert((at_ms, id));
                }
                None
            }
        }
    }

    /// The number of the buyer's next completed purchase.
    pub(crate) fn next_number(&self, buyer_id: u64) -> u64 {
        let last = self.history.range((buyer_id, 0)..=(buyer_id, u64::MAX)).next_back();
        last.map_or(1, |((_, number), _)| number.saturating_add(1))
    }

    /// The buyer's completed purchases with numbers below this, the newest first.
    pub(crate) fn completed_before(
        &self,
        buyer_id: u64,
        number: u64,
    ) -> impl Iterator<Item = (u64, &PurchaseRow, Purchase)> {
        let newest_first = self.history.range((buyer_id, 0)..(buyer_id, number)).rev();
        newest_first.filter_map(|((_, number), id)| {
            let row = self.rows.get(id)?;
            Some((*number, row, self.get(*id)?))
        })
    }

    pub(crate) fn any_in_flight(&self, token: TokenHash) -> bool {
        let of_session = (token, PurchaseKey([0; 16]))..=(token, PurchaseKey([u8::MAX; 16]));
        self.started.range(of_session).next().is_some()
    }

    pub(crate) fn any_expired(&self, now: Timestamp) -> bool {
        self.expiring.get_min().is_some_and(|(since, _)| since.saturating_add(ms(PURCHASE_KEPT)) < now.0)
    }

    /// Deletes up to `most` expired purchases, oldest first, and returns how many.
    pub(crate) fn expire(&mut self, now: Timestamp, most: usize) -> usize {
        if !self.any_expired(now) {
            return 0;
        }
        let expired =
            self.expiring.iter().take_while(|(since, _)| since.saturating_add(ms(PURCHASE_KEPT)) < now.0);
        let expired: Vec<_> = expired.take(most).map(|(_, id)| *id).collect();
        for id in &expired {
            self.remove(*id);
            self.dates.remove(id);
        }
        expired.len()
    }

    pub(crate) fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        self.rows.load(record)
    }

    /// Rebuilds the indexes, and cross-checks purchases and leases.
    pub(crate) fn index(&mut self) -> Result<(), CorruptRecord> {
        let rows = &self.rows;
        self.unfinished.index(|id| {
            let is_aborted = rows.get(&id).is_some_and(|row| row.aborted_ms().is_some());
            if is_aborted { Pending::Void } else { Pending::End }
        });
        let corrupt = |id: &PurchaseKey, why: &str| {
            let key = [&[self.rows.id().0], &id.0[..]].concat();
            Err(CorruptRecord { key, why: why.to_owned() })
        };
        for (id, row) in self.rows.iter() {
            if matches!(row.outcome, Outcome::Started { .. }) && !self.unfinished.contains(*id) {
                return corrupt(id, "a purchase in flight without a lease");
            }
        }
        for (id, _) in self.unfinished.rows.iter() {
            if self.rows.get(id).is_none_or(|row| matches!(row.outcome, Outcome::Completed { .. })) {
                return corrupt(id, "a lease on a completed or missing purchase");
            }
        }
        for (id, row) in self.rows.clone().iter() {
            if let Some(other) = self.index_row(*id, row) {
                let why = format!(
                    "{:02x?} and {:02x?} are the same purchase of buyer {}",
                    id.0, other.0, row.buyer_id
                );
                return Err(CorruptRecord { key: vec![self.rows.id().0], why });
            }
        }
        Ok(())
    }
}
