//! The ledger's tables and its rules.

use agora_machine::{
    CorruptRecord, History, HistoryTable, Record, System, Table, TableId, Timestamp, report_command,
};
use agora_proto::common::{Code, Refusal};
use agora_proto::ledger::{Charge, Imported, Refund};
use agora_proto::system::Report;
use serde::{Deserialize, Serialize};

use crate::entry::{Entry, Posting, RefundEntry, State, check_id};
use crate::refunds::{self, REFUNDS, Refunds};
use crate::totals::Totals;

/// Table ids are part of the format on disk.
pub(crate) const BOOKS: TableId = TableId(1);
pub(crate) const TRANSACTIONS: TableId = TableId(2);

/// The first cluster version with a replicated ledger.
const FIRST_VERSION: u32 = 7;

/// An [`Entry`] without its id.
type Row = (u64, State, Option<String>, Option<[u8; 4]>);

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Books {
    pub totals: Totals,
    /// It was migrated or restored, and so is the shop's own even if it lacks one of the shop's purchases.
    is_inherited: bool,
}

/// The ledger. It clones in constant time.
#[derive(Clone, Debug)]
pub struct Ledger {
    /// One row.
    pub(crate) books: Table<(), Books>,
    pub(crate) transactions: HistoryTable<String, Row>,
    pub(crate) refunds: Refunds,
    pub(crate) system: System,
}

impl Default for Ledger {
    fn default() -> Self {
        Ledger::new(&History::default())
    }
}

impl Ledger {
    pub(crate) fn new(history: &History) -> Ledger {
        let transactions = HistoryTable::new(TRANSACTIONS, history);
        Ledger {
            books: Table::new(BOOKS),
            transactions,
            refunds: Refunds::new(history),
            system: System::default(),
        }
    }

    /// The transactions and refunds among a ledger's records.
    pub(crate) fn postings(
        records: impl Iterator<Item = Record>,
    ) -> impl Iterator<Item = Result<Posting, CorruptRecord>> {
        records.filter_map(|record| match record.table() {
            Ok(TRANSACTIONS) => Some(decode(&record).map(Posting::Transaction)),
            Ok(REFUNDS) => Some(refunds::decode(&record).map(Posting::Refund)),
            _ => None,
        })
    }

    pub(crate) fn load_transaction(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        let (id, row) = split(decode(record)?);
        self.transactions.load(&id, Some(&row));
        Ok(())
    }

    pub(crate) fn books(&self) -> Books {
        self.books.get(&()).copied().unwrap_or_default()
    }

    /// Returns the authorization id, which is empty if the payment is declined.
    pub(crate) fn authorize(&mut self, charge: Charge, card: [u8; 4]) -> Result<String, Refusal> {
        let Some(first) = self.get(&charge.transaction_id) else {
            self.system.check_disk_space()?;
            let (entry, authorization_id) = (decided(&charge), charge.authorization_id);
            self.put(Entry { card: (entry.state == State::Approved).then_some(card), ..entry }, None);
            return Ok(authorization_id);
        };
        // Final for any amount and card: the cart may have changed since.
        if first.state != State::Approved {
            return Ok(String::new());
        }
        if first.amount_cents != charge.amount_cents || first.card.is_some_and(|first| first != card) {
            let detail = "the transaction id belongs to a payment with another amount or card";
            return Err(Refusal::new(Code::IdempotencyKeyReused, detail));
        }
        Ok(first.authorization_id.unwrap_or_default())
    }

    /// Returns false for a transaction with refunds, whose money would go back twice.
    pub(crate) fn void(&mut self, id: String) -> bool {
        match self.get(&id) {
            Some(first) if first.state == State::Approved => {
                if self.refunds.by_transaction.get(&id).is_some() {
                    return false;
                }
                self.put(Entry { state: State::Voided, ..first.clone() }, Some(&first));
            }
            Some(_) => {}
            None => self.put(Entry::voided_unseen(id), None),
        }
        true
    }

    /// Returns whether the money was paid back, now or earlier. Like a void, it goes on when the disks are nearly full.
    pub(crate) fn refund(&mut self, refund: Refund) -> Result<bool, Refusal> {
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
        check_id(&refund_id).and(check_id(&transaction_id))?;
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

    pub(crate) fn import(&mut self, charges: &[Charge]) -> Result<Imported, Refusal> {
        let mut imported = Imported::default();
        for entry in charges.iter().map(decided) {
            match self.get(&entry.transaction_id) {
                Some(first) => imported.conflicting += u32::from(Entry { card: None, ..first } != entry),
                None => {
                    imported.added += 1;
                    self.put(entry, None);
                }
            }
        }
        Ok(imported)
    }

    pub(crate) fn verify_witness(&self, id: &String) -> Result<(), Refusal> {
        if self.books().is_inherited || self.get(id).is_some_and(|entry| entry.authorization_id.is_some()) {
            return Ok(());
        }
        let detail = "the ledger lacks payments that the shop has on record, and takes no more: start it on its own \
                      data directory, or rebuild the charges with `agora recover financial`";
        Err(Refusal::new(Code::PurchaseNotFound, detail))
    }

    pub(crate) fn get(&self, id: &String) -> Option<Entry> {
        self.transactions.get(id).map(|row| join(id.clone(), row))
    }

    fn put(&mut self, entry: Entry, replaced: Option<&Entry>) {
        self.count(&entry, replaced);
        let (id, row) = split(entry);
        self.transactions.insert(&id, &row);
    }

    fn count(&mut self, entry: &Entry, replaced: Option<&Entry>) {
        let mut books = self.books();
        match replaced {
            Some(approval) => {
                assert!(voids(entry, approval), "transaction {:?} is decided twice", entry.transaction_id);
                books.totals.void(entry.amount_cents);
            }
            None => books.totals.add(entry),
        }
        self.books.insert((), books);
    }
}

/// Builds a ledger from the entries of a snapshot or of an earlier format.
#[derive(Debug)]
pub struct Loader(Ledger);

impl Loader {
    /// An empty ledger with its transactions in `history`.
    pub fn new(history: &History) -> Loader {
        let mut ledger = Ledger::new(history);
        ledger.books.insert((), Books { is_inherited: true, ..Books::default() });
        // At an earlier version, each member would also copy all transactions to its state store.
        let report = Report {
            max_version: FIRST_VERSION,
            members: vec![0],
            dedup_budget_bytes: 1,
            ..Report::default()
        };
        ledger.system.apply(Timestamp::default(), &report_command(report), || 0);
        Loader(ledger)
    }

    /// Adds a transaction, or the void of an approved one.
    ///
    /// # Errors
    /// The entry is inconsistent, or contradicts an earlier one.
    pub fn add(&mut self, entry: Entry) -> Result<(), String> {
        let (entry, ledger) = (entry.validated()?, &mut self.0);
        let earlier = ledger.get(&entry.transaction_id);
        if earlier.as_ref().is_some_and(|earlier| !voids(&entry, earlier)) {
            return Err(format!("transaction {:?} is decided twice", entry.transaction_id));
        }
        ledger.count(&entry, earlier.as_ref());
        let (id, row) = split(entry);
        ledger.transactions.load(&id, Some(&row));
        Ok(())
    }

    /// Adds a transaction, or a refund after its transaction.
    ///
    /// # Errors
    /// It is inconsistent, or contradicts what was added earlier.
    pub fn post(&mut self, posting: Posting) -> Result<(), String> {
        match posting {
            Posting::Transaction(entry) => self.add(entry),
            Posting::Refund(entry) => {
                let refunded = entry.refunded.then_some(entry.amount_cents);
                self.0.load_refund(entry)?;
                refunded.into_iter().for_each(|cents| self.0.refunds.count(cents));
                Ok(())
            }
        }
    }

    /// The ledger.
    pub fn finish(self) -> Ledger {
        self.0
    }
}

fn voids(entry: &Entry, approval: &Entry) -> bool {
    approval.state == State::Approved && *entry == Entry { state: State::Voided, ..approval.clone() }
}

fn decided(charge: &Charge) -> Entry {
    let authorization_id = Some(charge.authorization_id.clone()).filter(|id| !id.is_empty());
    let state = if authorization_id.is_some() { State::Approved } else { State::Declined };
    Entry::new(charge.transaction_id.clone(), charge.amount_cents, state, authorization_id)
}

fn decode(record: &Record) -> Result<Entry, CorruptRecord> {
    let (id, row) = HistoryTable::decode(record)?;
    join(id, row).validated().map_err(|why| record.corrupt(why))
}

fn split(Entry { transaction_id, amount_cents, state, authorization_id, card }: Entry) -> (String, Row) {
    (transaction_id, (amount_cents, state, authorization_id, card))
}

fn join(transaction_id: String, (amount_cents, state, authorization_id, card): Row) -> Entry {
    Entry { transaction_id, amount_cents, state, authorization_id, card }
}
