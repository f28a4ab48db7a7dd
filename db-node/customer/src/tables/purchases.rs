//! The purchase tables. A purchase is live while it is in flight, and moves to history when it ends.

use agora_machine::{
    Changes, CorruptRecord, History, HistoryQueue, HistoryRows, HistoryTable, Order, Record, Table, TableId,
    Timestamp, merge_by_key,
};
use agora_proto::v1::customer::Purchase;
use imbl::OrdSet;

use crate::keys::{PurchaseKey, SaleKey, TokenHash};
use crate::limits::{PURCHASE_KEPT, ms};
use crate::tables::purchase_row::{Outcome, PurchaseRow};
use crate::tables::unfinished::{Pending, Unfinished};

/// The ids of the indexes in the history store.
const BY_BUYER: TableId = TableId(140);
const PAID: TableId = TableId(141);
const EXPIRING: TableId = TableId(142);

type Ended = HistoryTable<PurchaseKey, PurchaseRow>;
type Dates = HistoryTable<PurchaseKey, u64>;

#[derive(Clone, Debug)]
pub(crate) struct Purchases {
    /// Shares its id with `ended`.
    started: Table<PurchaseKey, PurchaseRow>,
    by_session: OrdSet<(TokenHash, PurchaseKey)>,
    started_by_buyer: OrdSet<(u64, PurchaseKey)>,
    /// Purchases in flight, and aborted ones that owe a void.
    pub(crate) unfinished: Unfinished<PurchaseKey>,
    ended: Ended,
    /// Exact only if all records were loaded, as they are before cluster version 6.
    ended_count: usize,
    /// Calendar dates, where they differ from the recorded time after a clock step or an outage.
    dates: Dates,
    /// Completed purchases by buyer and number.
    by_buyer: HistoryTable<(u64, u64), PurchaseKey>,
    /// Their lines that are still to ship, by seller.
    pub(crate) paid: HistoryTable<SaleKey, ()>,
    /// Aborted and settled purchases, by abort time.
    expiring: HistoryQueue<(u64, PurchaseKey)>,
}

impl Purchases {
    pub(crate) fn new(id: TableId, unfinished: TableId, dates: TableId, history: &History) -> Self {
        Purchases {
            started: Table::new(id),
            by_session: OrdSet::new(),
            started_by_buyer: OrdSet::new(),
            unfinished: Unfinished::new(unfinished),
            ended: HistoryTable::new(id, history),
            ended_count: 0,
            dates: HistoryTable::new(dates, history),
            by_buyer: HistoryTable::new(BY_BUYER, history),
            paid: HistoryTable::new(PAID, history),
            expiring: HistoryQueue::new(EXPIRING, history),
        }
    }

    /// The number of purchases, for the limit before cluster version 6.
    pub(crate) fn count(&self) -> usize {
        self.started.len() + self.ended_count
    }

    #[cfg(test)]
    pub(crate) fn set_ended_count(&mut self, count: usize) {
        self.ended_count = count;
    }

    pub(crate) fn row(&self, id: PurchaseKey) -> Option<PurchaseRow> {
        self.started.get(&id).cloned().or_else(|| self.ended.get(&id))
    }

    /// Adds a purchase, leased to the frontend that began it.
    pub(crate) fn begin(&mut self, id: PurchaseKey, row: PurchaseRow, now: Timestamp) {
        self.unfinished.lease_to_runner(id, now);
        self.index_started(id, &row);
        self.started.insert(id, row);
    }

    fn index_started(&mut self, id: PurchaseKey, row: &PurchaseRow) {
        self.by_session.insert((row.token, id));
        self.started_by_buyer.insert((row.buyer_id, id));
    }

    /// Ends a purchase and its lease.
    pub(crate) fn end(&mut self, id: PurchaseKey, row: &PurchaseRow) {
        self.unfinished.finish(id);
        self.move_to_history(id, row);
        match row.outcome {
            Outcome::Completed { number, .. } => {
                self.by_buyer.insert(&(row.buyer_id, number), &id);
                sales(id, row).for_each(|sale| self.paid.insert(&sale, &()));
            }
            Outcome::Aborted { at_ms, .. } => self.expiring.insert((at_ms, id)),
            Outcome::Started { .. } => debug_assert!(false, "{id:?} has not ended"),
        }
    }

    /// Ends a purchase whose payment the leaseholder must still void.
    pub(crate) fn end_owing(&mut self, id: PurchaseKey, row: &PurchaseRow) {
        self.unfinished.awaits_payment(id);
        self.move_to_history(id, row);
    }

    fn move_to_history(&mut self, id: PurchaseKey, row: &PurchaseRow) {
        let started = self.started.remove(&id);
        debug_assert!(started.is_some(), "{id:?} ends twice");
        self.by_session.remove(&(row.token, id));
        self.started_by_buyer.remove(&(row.buyer_id, id));
        self.ended.insert(&id, row);
        self.ended_count += 1;
    }

    /// Records that the payment of a purchase that was aborted at this time was voided.
    pub(crate) fn settle(&mut self, id: PurchaseKey, aborted_ms: u64) {
        if self.unfinished.contains(id) {
            self.unfinished.finish(id);
            self.expiring.insert((aborted_ms, id));
        }
    }

    /// The purchase in wire form.
    pub(crate) fn get(&self, id: PurchaseKey) -> Option<Purchase> {
        Some(self.to_wire(id, &self.row(id)?, self.dates.get(&id)))
    }

    /// The same for a purchase that an index names.
    pub(crate) fn indexed(&self, id: PurchaseKey) -> Purchase {
        let purchase = self.get(id);
        assert!(purchase.is_some(), "an index names {id:?}, which is missing");
        purchase.unwrap_or_default()
    }

    fn to_wire(&self, id: PurchaseKey, row: &PurchaseRow, date_ms: Option<u64>) -> Purchase {
        let (purchase, void_owed) =
            (row.to_wire(id), row.aborted_ms().is_some() && self.unfinished.contains(id));
        Purchase { void_owed, at_ms: date_ms.unwrap_or(purchase.at_ms), ..purchase }
    }

    /// All purchases in wire form, by id.
    pub(crate) fn scan(&self) -> impl Iterator<Item = Purchase> + '_ {
        let started = self.started.iter().map(|(id, row)| (*id, row.clone()));
        let mut dates = self.dates.range(.., Order::Ascending).peekable();
        merge_by_key(started, self.ended.range(.., Order::Ascending), |(id, _)| id).map(move |(id, row)| {
            while dates.next_if(|(of, _)| *of < id).is_some() {}
            self.to_wire(id, &row, dates.next_if(|(of, _)| *of == id).map(|(_, date_ms)| date_ms))
        })
    }

    /// Dates a purchase that is begun or completed now.
    pub(crate) fn set_date(&mut self, id: PurchaseKey, now: Timestamp, date_ms: u64) {
        if date_ms == now.0 { self.remove_date(id) } else { self.dates.insert(&id, &date_ms) }
    }

    fn remove_date(&mut self, id: PurchaseKey) {
        // Most purchases may have none, and a tombstone costs more than a lookup.
        if self.dates.get(&id).is_some() {
            self.dates.remove(&id);
        }
    }

    /// The number of the buyer's next completed purchase.
    pub(crate) fn next_number(&self, buyer_id: u64) -> u64 {
        let last = self.by_buyer.range((buyer_id, 0)..=(buyer_id, u64::MAX), Order::Descending).next();
        last.map_or(1, |((_, number), _)| number.saturating_add(1))
    }

    /// The buyer's completed purchases with numbers below this, the newest first.
    pub(crate) fn completed_before(
        &self,
        buyer_id: u64,
        number: u64,
    ) -> impl Iterator<Item = (u64, Purchase)> {
        self.ids_before(buyer_id, number).map(|(number, id)| (number, self.indexed(id)))
    }

    /// Their numbers and ids.
    pub(crate) fn ids_before(&self, buyer_id: u64, number: u64) -> impl Iterator<Item = (u64, PurchaseKey)> {
        let newest_first = self.by_buyer.range((buyer_id, 0)..(buyer_id, number), Order::Descending);
        newest_first.map(|((_, number), id)| (number, id))
    }

    /// The latest purchase of the newest buyer who has one.
    pub(crate) fn any_completed(&self) -> Option<PurchaseKey> {
        self.by_buyer.range(.., Order::Descending).next().map(|(_, id)| id)
    }

    pub(crate) fn any_in_flight(&self, token: TokenHash) -> bool {
        let of_session = (token, PurchaseKey([0; 16]))..=(token, PurchaseKey([u8::MAX; 16]));
        self.by_session.range(of_session).next().is_some()
    }

    pub(crate) fn any_in_flight_of_buyer(&self, buyer_id: u64) -> bool {
        let first = self.started_by_buyer.get_next(&(buyer_id, PurchaseKey([0; 16])));
        first.is_some_and(|(buyer, _)| *buyer == buyer_id)
    }

    pub(crate) fn is_in_flight(&self, id: PurchaseKey) -> bool {
        self.started.contains_key(&id)
    }

    pub(crate) fn any_expired(&self, now: Timestamp) -> bool {
        self.expiring.first().is_some_and(|(since, _)| since.saturating_add(ms(PURCHASE_KEPT)) < now.0)
    }

    /// Deletes up to `most` expired purchases, oldest first, and returns how many.
    pub(crate) fn expire(&mut self, now: Timestamp, most: usize) -> usize {
        for expired in 0..most {
            let Some((since, id)) = self.expiring.first().filter(|_| self.any_expired(now)) else {
                return expired;
            };
            self.expiring.remove((since, id));
            self.ended.remove(&id);
            self.ended_count = self.ended_count.saturating_sub(1);
            self.remove_date(id);
        }
        most
    }

    pub(crate) fn history_rows(&mut self) -> [&mut HistoryRows; 5] {
        [self.ended.rows(), self.dates.rows(), self.by_buyer.rows(), self.paid.rows(), self.expiring.rows()]
    }

    pub(crate) fn take_changes(&mut self, changes: &mut Changes) {
        self.started.take_changes(changes);
        self.unfinished.rows.take_changes(changes);
        self.history_rows().into_iter().for_each(|rows| rows.take_changes(changes));
    }

    pub(crate) fn live_records(&self) -> impl Iterator<Item = Record> + '_ {
        self.started.records().chain(self.unfinished.rows.records())
    }

    pub(crate) fn history_records(&self) -> impl Iterator<Item = Record> + '_ {
        self.ended.records().chain(self.dates.records())
    }

    /// Loads a purchase and indexes it. [`Purchases::index`] must follow the last record.
    pub(crate) fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        let (id, row) = Ended::decode(record)?;
        match row.outcome {
            Outcome::Started { .. } => {
                self.index_started(id, &row);
                return self.started.load(record);
            }
            Outcome::Completed { number, .. } => {
                if let Some(other) = self.by_buyer.get(&(row.buyer_id, number)) {
                    let why = format!("{:02x?} is the same purchase of buyer {}", other.0, row.buyer_id);
                    return Err(record.corrupt(why));
                }
                self.by_buyer.load(&(row.buyer_id, number), Some(&id));
                sales(id, &row).for_each(|sale| self.paid.load(&sale, Some(&())));
            }
            Outcome::Aborted { at_ms, .. } => self.expiring.load((at_ms, id)),
        }
        self.ended.load(&id, Some(&row));
        self.ended_count += 1;
        Ok(())
    }

    pub(crate) fn load_date(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        Dates::decode(record).map(|(id, date_ms)| self.dates.load(&id, Some(&date_ms)))
    }

    /// Indexes the leases, and cross-checks them with the purchases.
    pub(crate) fn index(&mut self) -> Result<(), CorruptRecord> {
        let started = &self.started;
        self.unfinished
            .index(|id| if started.contains_key(&id) { Pending::Databases } else { Pending::Payment });
        let corrupt =
            |id, why: &str| Err(CorruptRecord { key: started.record_key(id).into(), why: why.into() });
        if let Some((id, _)) = started.iter().find(|(id, _)| !self.unfinished.contains(**id)) {
            return corrupt(id, "a purchase in flight without a lease");
        }
        for (id, _) in self.unfinished.rows.iter().filter(|(id, _)| !started.contains_key(id)) {
            let Some(aborted_ms) = self.ended.get(id).and_then(|row| row.aborted_ms()) else {
                return corrupt(id, "a lease on a completed or missing purchase");
            };
            self.expiring.unload((aborted_ms, *id));
        }
        Ok(())
    }
}

/// The lines of a purchase, if it is completed.
pub(crate) fn sales(id: PurchaseKey, row: &PurchaseRow) -> impl Iterator<Item = SaleKey> + '_ {
    let time = row.ended_ms().unwrap_or(0);
    row.bought().iter().zip(0..=u8::MAX).map(move |(line, at)| SaleKey::new(line.seller_id, time, id, at))
}
