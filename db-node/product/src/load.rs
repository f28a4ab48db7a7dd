//! The state out of its records: tables as they were, everything derived built anew.
//!
//! A node can't answer before this is done, so the work is spread: one thread reads the records wherever they are kept, one
//! makes tables of them, one takes in the remembered answers (there may be more of them than of all else); and each
//! index is built by a thread of its own, while the tables are checked.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{ScopedJoinHandle, scope};

use agora_machine::{ANSWERS_BYTES_MAX, Answers, AnswersLoader, CorruptRecord, Record};

use crate::by_seller::BySeller;
use crate::same::SameItems;
use crate::search;
use crate::showcase::Showcase;
use crate::state::{ProductDb, table};
use crate::stock::Standing;

/// Records that go from thread to thread at once, and how many such batches may wait.
const BATCH: usize = 512;
const BATCHES_WAITING: usize = 8;

/// The records must be in the order of their keys, as they are in a snapshot and in a store.
pub fn load(records: impl Iterator<Item = Record>) -> Result<ProductDb, CorruptRecord> {
    scope(|scope| {
        let (to_tables, tables) = sync_channel(BATCHES_WAITING);
        let (to_answers, answers) = sync_channel(BATCHES_WAITING);
        let tables = scope.spawn(move || load_tables(&tables));
        let answers = scope.spawn(move || load_answers(&answers));
        let fed = feed(records, to_tables, to_answers);
        let (tables, answers) = (joined(tables), joined(answers));
        fed?;
        Ok(ProductDb { answers: answers?, ..tables? })
    })
}

/// Sends the answers, which come last, to the one and all else to the other. The tables are complete, and their loader
/// goes on, when the first answer comes.
fn feed(
    records: impl Iterator<Item = Record>,
    to_tables: SyncSender<Vec<Record>>,
    to_answers: SyncSender<Vec<Record>>,
) -> Result<(), CorruptRecord> {
    let mut to_tables = Some(to_tables);
    let mut batch = Vec::with_capacity(BATCH);
    for record in records {
        let is_answer = record.table()? == table::ANSWERS;
        if is_answer && let Some(to_tables) = to_tables.take() {
            // A loader that stopped has found an error, and returns it.
            let _ = to_tables.send(std::mem::take(&mut batch));
        }
        if !is_answer && to_tables.is_none() {
            return Err(record.corrupt("behind the answers, which come last"));
        }
        batch.push(record);
        if batch.len() >= BATCH {
            let full = std::mem::replace(&mut batch, Vec::with_capacity(BATCH));
            if to_tables.as_ref().unwrap_or(&to_answers).send(full).is_err() {
                return Ok(());
            }
        }
    }
    let _ = to_tables.as_ref().unwrap_or(&to_answers).send(batch);
    Ok(())
}

fn load_tables(batches: &Receiver<Vec<Record>>) -> Result<ProductDb, CorruptRecord> {
    let mut db = ProductDb::default();
    db.load_records(batches.iter().flatten())?;
    db.audit_and_derive()?;
    Ok(db)
}

fn load_answers(batches: &Receiver<Vec<Record>>) -> Result<Answers, CorruptRecord> {
    let mut answers = AnswersLoader::new(table::ANSWERS, ANSWERS_BYTES_MAX);
    for record in batches.iter().flatten() {
        answers.load(&record)?;
    }
    answers.finish()
}

fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

impl ProductDb {
    /// Checks the tables, and builds what is derived from them.
    fn audit_and_derive(&mut self) -> Result<(), CorruptRecord> {
        let items = &self.items;
        let (search, showcase, same, by_seller, removed) = scope(|scope| {
            let search = scope.spawn(|| search::build(items));
            let same = scope.spawn(|| SameItems::build(items));
            let by_seller = scope.spawn(|| BySeller::build(items));
            let audited = self.audit();
            let idle = items.iter().filter(|(_, item)| !item.is_offered() && item.reserved == 0);
            let removed = idle.map(|(key, _)| key).collect();
            let showcase = audited.map(|()| Showcase::build(items, self.books().items));
            (joined(search), showcase, joined(same), joined(by_seller), removed)
        });
        self.showcase = showcase?;
        self.search = search.map_err(|twin| CorruptRecord {
            key: self.items.record_key(&twin).to_vec(),
            why: "its place in the order of creation is another item's".into(),
        })?;
        (self.same, self.by_seller, self.removed) = (same, by_seller, removed);
        for (id, reservation) in self.reservations.iter() {
            let is_sold = reservation.standing == Standing::Committed;
            let order = if is_sold { &mut self.sold } else { &mut self.due };
            order.insert((reservation.due_ms(), *id));
        }
        Ok(())
    }
}
