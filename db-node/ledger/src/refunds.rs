//! The tables of refunds, and their records.

use agora_machine::{CorruptRecord, History, HistoryTable, Record, Table, TableId};

use crate::entry::RefundEntry;
use crate::totals::Total;

/// Table ids are part of the format on disk.
pub(crate) const REFUND_TOTAL: TableId = TableId(3);
/// The table of refund decisions.
pub const REFUNDS: TableId = TableId(4);
const BY_TRANSACTION: TableId = TableId(140);

/// A [`RefundEntry`] without its id.
type Row = (String, u64, bool);

#[derive(Clone, Debug)]
pub(crate) struct Refunds {
    /// One row, from the first refund on.
    pub(crate) total: Table<(), Total>,
    pub(crate) decisions: HistoryTable<String, Row>,
    /// An index of the cents paid back.
    pub(crate) by_transaction: HistoryTable<String, u64>,
}

impl Refunds {
    pub(crate) fn new(history: &History) -> Self {
        Refunds {
            total: Table::new(REFUND_TOTAL),
            decisions: HistoryTable::new(REFUNDS, history),
            by_transaction: HistoryTable::new(BY_TRANSACTION, history),
        }
    }

    pub(crate) fn total(&self) -> Total {
        self.total.get(&()).copied().unwrap_or_default()
    }

    pub(crate) fn count(&mut self, cents: u64) {
        let mut total = self.total();
        total.add(cents);
        self.total.insert((), total);
    }
}

pub(crate) fn decode(record: &Record) -> Result<RefundEntry, CorruptRecord> {
    let (refund_id, (transaction_id, amount_cents, refunded)) = HistoryTable::<String, Row>::decode(record)?;
    Ok(RefundEntry { refund_id, transaction_id, amount_cents, refunded })
}
