//! The state out of its records: tables as they were, everything derived built anew.
//!
//! A node can't answer before this is done. Three threads share what is derived: more would need their scratch memory all at the same time,
//! and to touch memory for the first time takes up to a third of a start.

use std::iter::from_fn;

use agora_machine::{ANSWERS_BYTES_MAX, AnswersLoader, CorruptRecord, Record, System};

use crate::by_seller::BySeller;
use crate::duplicates::Duplicates;
use crate::search::SearchIndex;
use crate::state::{ProductDb, table};
use crate::stock::Standing;

/// The records must be in the order of their keys, as they are in a snapshot and in a store.
pub fn load(records: impl Iterator<Item = Record>) -> Result<ProductDb, CorruptRecord> {
    let (mut db, mut records) = (ProductDb::default(), records.peekable());
    db.load_records(from_fn(|| {
        records.next_if(|record| !record.table().is_ok_and(|id| id >= table::ANSWERS))
    }))?;
    // Before anything is derived, since the store then gives back the memory that it has read with.
    let mut answers = AnswersLoader::new(table::ANSWERS, ANSWERS_BYTES_MAX);
    for record in records {
        match record.table()? {
            table::ANSWERS => answers.load(&record)?,
            table::AMENDMENTS => db.items.load_amendment(&record)?,
            table if System::owns(table) => db.system.load(&record)?,
            _ => return Err(record.corrupt("neither an answer nor an amendment, which come last")),
        }
    }
    db.system.index();
    db.derive(answers)?;
    Ok(db)
}

impl ProductDb {
    /// Checks the tables, and builds what is derived from them.
    fn derive(&mut self, answers: AnswersLoader) -> Result<(), CorruptRecord> {
        let items = &self.items;
        let (search, answers, duplicates, by_seller, removed) = std::thread::scope(|scope| {
            let search = scope.spawn(|| SearchIndex::build(items));
            let answers = answers.finish()?;
            self.audit()?;
            let (duplicates, by_seller) = (Duplicates::build(items), BySeller::build(items));
            let idle = items.iter().filter(|(_, item)| !item.is_offered() && item.reserved == 0);
            let removed = idle.map(|(key, _)| key).collect();
            let search = search.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            Ok((search, answers, duplicates, by_seller, removed))
        })?;
        self.search = search.map_err(|twin| CorruptRecord {
            key: self.items.record_key(&twin).to_vec(),
            why: "its place in the order of creation is another item's".into(),
        })?;
        (self.answers, self.duplicates, self.by_seller) = (answers, duplicates, by_seller);
        self.removed = removed;
        for (id, reservation) in self.reservations.iter() {
            let is_sold = reservation.standing == Standing::Committed;
            let order = if is_sold { &mut self.sold } else { &mut self.due };
            order.insert((reservation.due_ms(), *id));
        }
        Ok(())
    }
}
