//! Refunds: their tables, their rule and their records in a snapshot.

use agora_machine::{CorruptRecord, History, HistoryTable, Record, Table, TableId};
use agora_proto::common::{Code, Refusal};
use agora_proto::ledger::Refund;
use serde::{Deserialize, Serialize};

use crate::entry::State;
use crate::state::Ledger;
use crate::totals::Total;

/// Table ids are part of the format on disk.
pub(crate) const REFUND_TOTAL: TableId = TableId(3);
pub(crate) const REFUNDS: TableId = TableId(4);
const BY_TRANSACTION: TableId = TableId(140);

/// The decision on a refund id. The order of the fields is part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RefundEntry {
    /// The caller's id for this refund.
    pub refund_id: String,
    /// The payment that it refers to.
    pub transaction_id: String,
    /// The amount asked for.
    pub amount_cents: u64,
    /// Whether it was paid back.
    pub refunded: bool,
}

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

impl Ledger {
    /// Returns whether the money was paid back, now or earlier. Like a void, it goes on when the disks are nearly full.
    pub(crate) fn refund(&mut self, refund: Refund) -> Result<bool, Refusal> {
        self.system.require_orders()?;
        let Refund { transaction_id, refund_id, amount_cents, retry_declined, .. } = refund;
        if let Some((first_transaction, first_cents, refunded)) = self.refunds.decisions.get(&refund_id) {
            if (&first_transaction, first_cents) != (&transaction_id, amount_cents) {
                let detail = "the refund id belongs to a refund of another transaction or amount";
                return Err(Refusal::new(Code::IdempotencyKeyReused, detail));
            }
            if refunded || !retry_declined {
                return Ok(refunded);
            }
        }
        let sum = self.refunded_after(&transaction_id, amount_cents);
        if let Some(sum) = sum {
            self.refunds.by_transaction.insert(&transaction_id, &sum);
            self.refunds.count(amount_cents);
        }
        self.refunds.decisions.insert(&refund_id, &(transaction_id, amount_cents, sum.is_some()));
        Ok(sum.is_some())
    }

    /// The sum of a transaction's refunds with one more, unless that exceeds its charge.
    fn refunded_after(&self, transaction_id: &String, cents: u64) -> Option<u64> {
        let charge = self.get(transaction_id).filter(|entry| entry.state == State::Approved)?;
        let sum = self.refunds.by_transaction.get(transaction_id).unwrap_or(0).checked_add(cents)?;
        (sum <= charge.amount_cents).then_some(sum)
    }

    /// Loads a refund after its transaction, without counting it.
    pub(crate) fn load_refund(&mut self, entry: RefundEntry) -> Result<(), String> {
        let RefundEntry { refund_id, transaction_id, amount_cents, refunded } = entry;
        if self.refunds.decisions.get(&refund_id).is_some() {
            return Err(format!("refund {refund_id:?} is decided twice"));
        }
        if refunded {
            let sum = self.refunded_after(&transaction_id, amount_cents);
            let sum = sum.ok_or_else(|| format!("refund {refund_id:?} exceeds its charge"))?;
            self.refunds.by_transaction.load(&transaction_id, Some(&sum));
        }
        self.refunds.decisions.load(&refund_id, Some(&(transaction_id, amount_cents, refunded)));
        Ok(())
    }
}
