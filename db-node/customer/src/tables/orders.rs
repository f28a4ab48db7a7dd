//! The order tables. They only add to a purchase: a line without a row is paid.

use agora_machine::{
    Changes, CorruptRecord, History, HistoryRows, HistoryTable, Order, Record, Table, TableId,
};

use crate::keys::{LineKey, PurchaseKey, SaleKey, UserKey};
use crate::tables::order_rows::{AddressRow, DetailsRow, LineRow, Status, Step};
use crate::tables::purchases::{Purchases, sales};
use crate::tables::unfinished::{Pending, Unfinished};

/// The id of the index in the history store.
const BY_STATUS: TableId = TableId(143);

type Addresses = HistoryTable<PurchaseKey, AddressRow>;
type Lines = HistoryTable<LineKey, LineRow>;
type Details = HistoryTable<LineKey, DetailsRow>;

#[derive(Clone, Debug)]
pub(crate) struct Orders {
    pub(crate) addresses: Addresses,
    pub(crate) lines: Lines,
    /// A line without a row was completed by an earlier release. One whose item had no details has an empty row.
    pub(crate) details: Details,
    /// The lines that have a row, by status and seller. [`Purchases::paid`] has the others.
    by_status: HistoryTable<(u8, SaleKey), ()>,
    /// The lines with a pending step.
    pub(crate) refunds: Unfinished<LineKey>,
    /// Closed accounts, each with the position below which its purchases or sales may have addresses to erase.
    pub(crate) erasures: Table<UserKey, (u64, u64)>,
}

impl Orders {
    pub(crate) fn new(
        [addresses, lines, refunds, erasures, details]: [TableId; 5],
        history: &History,
    ) -> Self {
        Orders {
            addresses: HistoryTable::new(addresses, history),
            lines: HistoryTable::new(lines, history),
            details: HistoryTable::new(details, history),
            by_status: HistoryTable::new(BY_STATUS, history),
            refunds: Unfinished::new(refunds),
            erasures: Table::new(erasures),
        }
    }

    pub(crate) fn line(&self, key: LineKey) -> LineRow {
        self.lines.get(&key).unwrap_or_default()
    }

    /// The first `count` lines of a purchase.
    pub(crate) fn lines_of(&self, purchase: PurchaseKey, count: usize) -> impl Iterator<Item = LineRow> {
        (0..=u8::MAX).take(count).map(move |line| self.line(LineKey { purchase, line }))
    }

    /// Writes a line whose status was `from`.
    pub(crate) fn change(&mut self, purchases: &mut Purchases, sale: SaleKey, from: Status, row: &LineRow) {
        match from {
            Status::Paid => purchases.paid.remove(&sale),
            from => self.by_status.remove(&(from as u8, sale)),
        }
        self.by_status.insert(&(row.status as u8, sale), &());
        self.lines.insert(&sale.line(), row);
    }

    /// The sales with this status from `first` up to `end`, newest first.
    pub(crate) fn sales(
        &self,
        purchases: &Purchases,
        status: Status,
        (first, end): (SaleKey, SaleKey),
        most: usize,
    ) -> Vec<SaleKey> {
        if status == Status::Paid {
            return purchases
                .paid
                .range(first..end, Order::Descending)
                .take(most)
                .map(|(it, ())| it)
                .collect();
        }
        let found = self.by_status.range((status as u8, first)..(status as u8, end), Order::Descending);
        found.take(most).map(|((_, sale), ())| sale).collect()
    }

    pub(crate) fn erase_address(&mut self, id: PurchaseKey) {
        // Many purchases have none, and a tombstone costs more than a lookup.
        if self.addresses.get(&id).is_some() {
            self.addresses.remove(&id);
        }
    }

    /// Drops the details that an aborted purchase of this many lines may have got.
    pub(crate) fn erase_details(&mut self, purchase: PurchaseKey, count: usize) {
        for key in (0..=u8::MAX).take(count).map(|line| LineKey { purchase, line }) {
            if self.details.get(&key).is_some() {
                self.details.remove(&key);
            }
        }
    }

    pub(crate) fn history_rows(&mut self) -> [&mut HistoryRows; 4] {
        [self.addresses.rows(), self.lines.rows(), self.details.rows(), self.by_status.rows()]
    }

    pub(crate) fn take_changes(&mut self, changes: &mut Changes) {
        self.refunds.rows.take_changes(changes);
        self.erasures.take_changes(changes);
        self.history_rows().into_iter().for_each(|rows| rows.take_changes(changes));
    }

    pub(crate) fn live_records(&self) -> impl Iterator<Item = Record> + '_ {
        self.refunds.rows.records().chain(self.erasures.records())
    }

    pub(crate) fn history_records(&self) -> impl Iterator<Item = Record> + '_ {
        self.addresses.records().chain(self.lines.records()).chain(self.details.records())
    }

    pub(crate) fn load_address(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        Addresses::decode(record).map(|(id, address)| self.addresses.load(&id, Some(&address)))
    }

    pub(crate) fn load_details(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        Details::decode(record).map(|(line, details)| self.details.load(&line, Some(&details)))
    }

    /// Loads a line after its purchase, and moves it from one index to the other.
    pub(crate) fn load_line(
        &mut self,
        purchases: &mut Purchases,
        record: &Record,
    ) -> Result<(), CorruptRecord> {
        let (key, row) = Lines::decode(record)?;
        let sale = purchases.row(key.purchase).and_then(|it| sales(key.purchase, &it).nth(key.line.into()));
        let sale = sale.ok_or_else(|| record.corrupt("a line without a completed purchase"))?;
        if row.status == Status::Paid || row.pending.is_some() && !row.status.is_refund() {
            return Err(record.corrupt("a line in an impossible state"));
        }
        purchases.paid.load(&sale, None);
        self.by_status.load(&(row.status as u8, sale), Some(&()));
        self.lines.load(&key, Some(&row));
        Ok(())
    }

    /// Indexes the leases, and cross-checks them with the lines.
    pub(crate) fn index(&mut self) -> Result<(), CorruptRecord> {
        let step = |key| self.lines.get(&key).and_then(|row| row.pending);
        if let Some((key, _)) = self.refunds.rows.iter().find(|(key, _)| step(**key).is_none()) {
            let why = "a lease on a line without a pending refund".into();
            return Err(CorruptRecord { key: self.refunds.rows.record_key(key).into(), why });
        }
        self.refunds
            .index(|key| if step(key) == Some(Step::Return) { Pending::Databases } else { Pending::Payment });
        Ok(())
    }
}
