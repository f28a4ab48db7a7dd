//! Rebuilds the deduplication table, from its records or from a history store that holds it.

use bytes::Bytes;

use super::run::{self, HEADER_BYTES, OpenRun};
use super::{DedupTable, OLDEST, entry_bytes};
use crate::history::History;
use crate::record::{CorruptRecord, Record, TableId, decode, decode_key, encode};

/// Rebuilds [`DedupTable`] from its records, a run at a time.
#[derive(Debug)]
pub struct DedupLoader {
    answers: DedupTable,
    /// Indexed last: only the last record tells which of its rows have expired.
    first_run: Option<Bytes>,
    oldest: Option<(u64, u64)>,
}

impl DedupLoader {
    /// Takes the same arguments as [`DedupTable::new`].
    pub fn new(id: TableId, bytes_max: u64) -> Self {
        DedupLoader::with_history(id, bytes_max, &History::default())
    }

    /// The same, with the table in `history`. Without records, the result is the table that is there.
    pub fn with_history(id: TableId, bytes_max: u64, history: &History) -> Self {
        DedupLoader { answers: DedupTable::empty(id, bytes_max, history), first_run: None, oldest: None }
    }

    /// Loads a record. Records must arrive in key order.
    ///
    /// # Errors
    /// The record is malformed or out of sequence.
    pub fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        let (number, answers): (u64, _) = (decode_key(record)?, &mut self.answers);
        if number == OLDEST {
            self.oldest = Some(decode(&record.value).map_err(|why| record.corrupt(why))?);
        } else {
            if self.first_run.is_some() && answers.queue.last + 1 != number || self.oldest.is_some() {
                return Err(record.corrupt("a deduplication run is out of sequence"));
            }
            run::check(&record.value).map_err(|why| record.corrupt(why))?;
            answers.queue.last = number;
            if self.first_run.is_some() {
                answers.index_run(number, &record.value, HEADER_BYTES);
            } else {
                (answers.queue.first, self.first_run) = (number, Some(record.value.clone()));
            }
        }
        answers.runs.load(&record.key, Some(&record.value));
        Ok(())
    }

    /// Returns the table.
    ///
    /// # Errors
    /// Records are missing.
    pub fn finish(self) -> Result<DedupTable, CorruptRecord> {
        let DedupLoader { mut answers, first_run, oldest } = self;
        let (oldest_key, queue_key) = (answers.run_key(OLDEST), [answers.index.id().0]);
        let corrupt = |why: &str| CorruptRecord { key: oldest_key.to_vec(), why: why.to_owned() };
        match (first_run, oldest) {
            (None, Some(_)) => return Err(corrupt("the deduplication runs are missing")),
            (Some(_), None) => return Err(corrupt("it is missing")),
            (None, None) => {
                let Some(queue) = answers.index.get(&queue_key) else { return Ok(answers) };
                answers.queue = decode(&queue).map_err(|why| corrupt(&why))?;
            }
            (Some(run), Some((first, offset))) => {
                if first != answers.queue.first {
                    return Err(corrupt("the oldest entry is not in the first run"));
                }
                let offset = usize::try_from(offset).unwrap_or(usize::MAX);
                let all_expired = first == answers.queue.last && offset == run.len();
                if !all_expired && !run::begins_row(&run, offset) {
                    return Err(corrupt("the oldest entry is not at a row boundary"));
                }
                answers.queue.oldest = offset;
                answers.index_run(first, &run, offset);
                answers.index.load(&queue_key, Some(&encode(&answers.queue)));
            }
        }
        answers.open = OpenRun::of(&answers.sealed(answers.queue.last));
        answers.read_front();
        Ok(answers)
    }
}

impl DedupTable {
    /// Indexes and counts a run's rows from `offset` on.
    fn index_run(&mut self, number: u64, run: &[u8], mut offset: usize) {
        while let Some(row) = run::row(run, offset) {
            self.index.load(&self.index_key(row.key), Some(&encode(&(number, offset))));
            self.queue.count += 1;
            self.queue.bytes += entry_bytes(row.response);
            offset = row.end;
        }
    }
}
