//! Loads the tables from records and rebuilds the indexes.
//!
//! A node serves nothing until this is done, but a large text index is finished afterwards. Only two threads build the
//! other indexes: more would need their scratch memory at once, and page faults already take up to a third of startup.

use std::iter::from_fn;

use agora_machine::{CorruptRecord, DEDUP_BYTES_MAX, DedupLoader, History, HistoryTable, Record, System};

use crate::by_seller::BySeller;
use crate::duplicates::Duplicates;
use crate::search::SearchIndex;
use crate::state::{ProductDb, table};

/// The records must be in key order, as in a snapshot or a store.
pub fn load(records: impl Iterator<Item = Record>, history: &History) -> Result<ProductDb, CorruptRecord> {
    let (mut db, mut records) = (ProductDb::new(DEDUP_BYTES_MAX, history), records.peekable());
    db.load_records(from_fn(|| {
        records.next_if(|record| !record.table().is_ok_and(|id| id >= table::ANSWERS))
    }))?;
    // Drain the records before building indexes, so that the store frees its read buffers first.
    let mut answers = DedupLoader::with_history(table::ANSWERS, DEDUP_BYTES_MAX, history);
    for record in records {
        match record.table()? {
            table::ANSWERS => answers.load(&record)?,
            table::ITEM_DELTAS => db.items.load_amendment(&record)?,
            table::RETURNS => {
                let (line, returned) = HistoryTable::decode(&record)?;
                db.returns.load(&line, Some(&returned));
            }
            table::DETAILS => db.details.load(&record)?,
            table::CATEGORY_NAMES => db.category_names.load(&record)?,
            table::RESERVED_DETAILS => db.reservations.load_details(&record)?,
            table::CURRENCY => db.currency.load(&record)?,
            table::SUSPENDED => db.suspended.load(&record)?,
            table if System::owns(table) => db.system.load(&record)?,
            _ => return Err(record.corrupt("its table is unknown or out of order")),
        }
    }
    db.system.index();
    db.details.index();
    db.category_names.index(&db.categories);
    db.answers = answers.finish()?;
    db.derive()?;
    Ok(db)
}

impl ProductDb {
    /// Audits the tables and builds the indexes.
    fn derive(&mut self) -> Result<(), CorruptRecord> {
        let (items, details) = (&self.items, &self.details);
        let (search, duplicates, by_seller, removed) = std::thread::scope(|scope| {
            let search = scope.spawn(|| SearchIndex::build(items, details));
            self.audit()?;
            let (duplicates, by_seller) = (Duplicates::build(items, details), BySeller::build(items));
            let idle = items.iter().filter(|(_, item)| !item.is_offered() && item.reserved == 0);
            let removed = idle.map(|(key, _)| key).collect();
            let search = search.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            Ok((search, duplicates, by_seller, removed))
        })?;
        self.search = search.map_err(|twin| CorruptRecord {
            key: self.items.record_key(&twin).to_vec(),
            why: "duplicate creation number".into(),
        })?;
        (self.duplicates, self.by_seller) = (duplicates, by_seller);
        self.removed = removed;
        Ok(())
    }
}
