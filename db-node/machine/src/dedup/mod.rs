//! The deduplication table, which makes a retried command take effect once.
//!
//! For each idempotency key it keeps the command's fingerprint and response for 24 hours, as replicated
//! state. Its size is bounded in bytes. At the bound new keys are refused, since early eviction could apply a
//! command twice.
//!
//! Entries arrive and expire in log-time order, so they form a queue. The queue is kept in its stored
//! encoding, split into *runs* of a few kilobytes with one record each. The store thus writes a few
//! sequential records instead of a random one per key, and memory holds only those bytes and an index.

mod index;
mod run;

use std::collections::VecDeque;

use agora_sabotage::Promise;
use bytes::Bytes;
use imbl::Vector;

use crate::changes::{Change, Changes};
use crate::record::{CorruptRecord, Record, TableId, decode, decode_key, encode, encode_key};
use crate::time::Timestamp;
use index::{Index, Position};
use run::{HEADER_BYTES, OpenRun, ROW_BYTES, Row};

/// The default size limit of the table. An entry counts as its response plus [`ANSWER_OVERHEAD_BYTES`].
pub const ANSWERS_BYTES_MAX: u64 = 2560 << 20;
/// The size of an entry without its response: key, fingerprint, time, length and index entry.
pub const ANSWER_OVERHEAD_BYTES: u64 = ROW_BYTES as u64 + Index::ENTRY_BYTES;

/// The key of the record that points to the oldest entry.
const OLDEST: u64 = u64::MAX;

/// SHA-256 of a scope and key, or of a request.
type Hash = [u8; 32];

/// The result of looking up an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remembered {
    /// The key is unknown: apply the command and record its response.
    New,
    /// The command was already applied, with this response.
    Answered(Bytes),
    /// The key was used for a different command.
    Reused,
    /// The key is unknown and the table is full.
    Full,
}

/// The deduplication table of a state machine.
///
/// A clone shares the rows and rebuilds the index lazily, since most clones are only read for their records.
#[derive(Debug)]
pub struct Answers {
    id: TableId,
    bytes_max: u64,
    /// The sealed runs.
    runs: Vector<Bytes>,
    /// The number of the first run.
    first: u64,
    /// The last run, which takes appends.
    open: OpenRun,
    /// The offset of the oldest entry in the first run. Earlier rows have expired.
    oldest: usize,
    count: u64,
    bytes: u64,
    index: Option<Index>,
    unsaved: Unsaved,
}

/// Changes since the last [`Answers::take_changes`].
#[derive(Clone, Copy, Debug, Default)]
struct Unsaved {
    anything: bool,
    /// Runs `removed_from..first` were removed.
    removed_from: u64,
    /// Runs `written_from..` were written.
    written_from: u64,
}

impl Clone for Answers {
    fn clone(&self) -> Self {
        Answers { runs: self.runs.clone(), open: self.open.clone(), index: None, ..*self }
    }
}

impl Answers {
    /// Creates an empty table, which refuses new keys while it holds `bytes_max` or more.
    pub fn new(id: TableId, bytes_max: u64) -> Self {
        Answers {
            id,
            bytes_max,
            runs: Vector::new(),
            first: 0,
            open: OpenRun::default(),
            oldest: HEADER_BYTES,
            count: 0,
            bytes: 0,
            index: None,
            unsaved: Unsaved::default(),
        }
    }

    /// Looks up a command by its key and fingerprint.
    pub fn recall(&mut self, key: &Hash, fingerprint: &Hash) -> Remembered {
        if agora_sabotage::breaks(Promise::OnceOnly) {
            return Remembered::New;
        }
        let full = self.bytes >= self.bytes_max;
        self.build_index();
        match self.find(key) {
            Some(row) if row.has_fingerprint(fingerprint) => {
                Remembered::Answered(Bytes::copy_from_slice(row.response))
            }
            Some(_) => Remembered::Reused,
            None if full => Remembered::Full,
            None => Remembered::New,
        }
    }

    /// Prefetches the index entries that [`Answers::recall`] will read for these keys.
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a Hash>) {
        let Some(index) = &self.index else { return };
        std::hint::black_box(keys.filter_map(|key| index.find(key, |_| true)).count());
    }

    /// Whether the key is recorded with this fingerprint. A clone has no index, and finds nothing before its
    /// first command.
    pub fn matches(&self, key: &Hash, fingerprint: &Hash) -> bool {
        self.find(key).is_some_and(|row| row.has_fingerprint(fingerprint))
    }

    fn find(&self, key: &Hash) -> Option<Row<'_>> {
        let position = self
            .index
            .as_ref()?
            .find(key, |position| self.row(position).is_some_and(|row| row.has_key(key)))?;
        self.row(position)
    }

    /// Records the response to a new command.
    pub fn remember(&mut self, now: Timestamp, key: Hash, fingerprint: Hash, response: &[u8]) {
        self.build_index();
        if !self.open.takes(now.0) {
            let complete = std::mem::take(&mut self.open).complete();
            self.runs.push_back(complete);
            self.drop_expired_runs();
        }
        let position =
            Position { run: self.last(), offset: self.open.append(now.0, &key, &fingerprint, response) };
        if let Some(index) = &mut self.index {
            index.insert(&key, position);
        }
        self.count += 1;
        self.bytes += entry_bytes(response);
        self.unsaved.anything = true;
    }

    /// Whether any entry is older than `kept_ms`.
    pub fn any_older(&self, now: Timestamp, kept_ms: u64) -> bool {
        self.oldest().is_some_and(|row| row.at_ms.saturating_add(kept_ms) < now.0)
    }

    /// Removes up to `most` entries older than `kept_ms`, oldest first, and returns their number.
    pub fn forget_older(&mut self, now: Timestamp, kept_ms: u64, most: usize) -> usize {
        for expired in 0..most {
            if !self.any_older(now, kept_ms) {
                return expired;
            }
            self.expire_oldest();
        }
        most
    }

    fn expire_oldest(&mut self) {
        self.build_index();
        let position = Position { run: self.first, offset: self.oldest };
        let (runs, open) = (&self.runs, &self.open);
        let Some(row) = run_of(runs, open, 0).and_then(|run| run::row(run, position.offset)) else { return };
        if let Some(index) = &mut self.index {
            index.remove(row.key, position);
        }
        self.count -= 1;
        self.bytes -= entry_bytes(row.response);
        self.oldest = row.end;
        self.unsaved.anything = true;
        self.drop_expired_runs();
    }

    /// Drops sealed runs whose entries have all expired.
    fn drop_expired_runs(&mut self) {
        while self.runs.front().is_some_and(|run| self.oldest >= run.len()) {
            self.runs.pop_front();
            self.first += 1;
            self.oldest = HEADER_BYTES;
        }
    }

    fn oldest(&self) -> Option<Row<'_>> {
        self.row(Position { run: self.first, offset: self.oldest })
    }

    fn row(&self, position: Position) -> Option<Row<'_>> {
        let index = usize::try_from(position.run.checked_sub(self.first)?).ok()?;
        run::row(run_of(&self.runs, &self.open, index)?, position.offset)
    }

    /// The number of the open run.
    fn last(&self) -> u64 {
        self.first + self.runs.len() as u64
    }

    fn build_index(&mut self) {
        if self.index.is_none() {
            let count = usize::try_from(self.count).unwrap_or_default();
            self.index = Some(Index::of(count, |insert| self.each(|key, position, _| insert(key, position))));
        }
    }

    /// Visits each entry's key, position and response, oldest first.
    fn each(&self, mut call: impl FnMut(&[u8], Position, &[u8])) {
        let mut offset = self.oldest;
        let runs = self.runs.iter().map(|run| &run[..]).chain([self.open.bytes()]);
        for (run, bytes) in (self.first..).zip(runs) {
            while let Some(row) = run::row(bytes, offset) {
                call(row.key, Position { run, offset }, row.response);
                offset = row.end;
            }
            offset = HEADER_BYTES;
        }
    }

    /// The number of entries.
    pub fn len(&self) -> u64 {
        self.count
    }

    /// The memory charged for the entries.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether at most a tenth of the capacity is free. Callers may reserve that for important commands.
    pub fn is_nearly_full(&self) -> bool {
        self.bytes >= self.bytes_max / 10 * 9
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The table's id.
    pub fn id(&self) -> TableId {
        self.id
    }

    /// Moves what changed since the last call to the end of `changes`.
    pub fn take_changes(&mut self, changes: &mut Changes) {
        if !std::mem::take(&mut self.unsaved.anything) {
            return;
        }
        let removed = self.unsaved.removed_from..self.first;
        let removed = removed.map(|run| Change { key: encode_key(self.id, &run), value: None });
        let written = self.records_from(self.unsaved.written_from.max(self.first));
        let written = written.map(|record| Change { key: record.key, value: Some(record.value) });
        changes.push(removed.chain(written).collect::<Vec<_>>());
        self.unsaved = Unsaved { anything: false, removed_from: self.first, written_from: self.last() };
    }

    /// The state as records, in a fixed order.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.records_from(self.first)
    }

    /// The records of runs `from..`, then the pointer to the oldest entry.
    fn records_from(&self, from: u64) -> impl Iterator<Item = Record> + '_ {
        let skipped = usize::try_from(from - self.first).unwrap_or(usize::MAX);
        // `Iterator::skip` would take milliseconds in a large table.
        let complete = self.runs.focus().narrow(skipped.min(self.runs.len())..).into_iter().cloned();
        let open = self.open.non_empty().map(Bytes::copy_from_slice);
        let oldest = open.is_some().then(|| Record {
            key: encode_key(self.id, &OLDEST),
            value: encode(&(self.first, self.oldest as u64)),
        });
        let runs = (from..).zip(complete.chain(open));
        runs.map(|(run, value)| Record { key: encode_key(self.id, &run), value }).chain(oldest)
    }
}

/// The run at an index relative to the first.
fn run_of<'a>(runs: &'a Vector<Bytes>, open: &'a OpenRun, index: usize) -> Option<&'a [u8]> {
    if index == runs.len() { Some(open.bytes()) } else { runs.get(index).map(|run| &run[..]) }
}

fn entry_bytes(response: &[u8]) -> u64 {
    response.len() as u64 + ANSWER_OVERHEAD_BYTES
}

/// Rebuilds [`Answers`] from its records.
#[derive(Debug)]
pub struct AnswersLoader {
    answers: Answers,
    runs: VecDeque<(u64, Bytes)>,
    /// Includes expired rows.
    rows: usize,
    oldest: Option<(u64, u64)>,
}

impl AnswersLoader {
    /// Takes the same arguments as [`Answers::new`].
    pub fn new(id: TableId, bytes_max: u64) -> Self {
        AnswersLoader { answers: Answers::new(id, bytes_max), runs: VecDeque::new(), rows: 0, oldest: None }
    }

    /// Loads a record. Records must arrive in key order.
    ///
    /// # Errors
    /// The record is malformed or out of sequence.
    pub fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        let run: u64 = decode_key(record)?;
        if run == OLDEST {
            self.oldest = Some(decode(&record.value).map_err(|why| record.corrupt(why))?);
            return Ok(());
        }
        if self.runs.back().is_some_and(|(before, _)| before + 1 != run) || self.oldest.is_some() {
            return Err(record.corrupt("a deduplication run is out of sequence"));
        }
        self.rows += run::check(&record.value).map_err(|why| record.corrupt(why))?;
        // Copied, since the record may be a slice of a much larger buffer.
        self.runs.push_back((run, Bytes::copy_from_slice(&record.value)));
        Ok(())
    }

    /// Builds the index and returns the table.
    ///
    /// # Errors
    /// Records are missing.
    pub fn finish(self) -> Result<Answers, CorruptRecord> {
        let AnswersLoader { mut answers, mut runs, rows, oldest } = self;
        let corrupt =
            |why: &str| CorruptRecord { key: encode_key(answers.id, &OLDEST).to_vec(), why: why.to_owned() };
        let Some((last, open)) = runs.pop_back() else {
            return if oldest.is_none() {
                Ok(answers)
            } else {
                Err(corrupt("the deduplication runs are missing"))
            };
        };
        let Some((first, offset)) = oldest else { return Err(corrupt("it is missing")) };
        if runs.front().map_or(last, |(run, _)| *run) != first {
            return Err(corrupt("the oldest entry is not in the first run"));
        }
        answers.first = first;
        answers.runs = runs.into_iter().map(|(_, run)| run).collect();
        answers.open = OpenRun::of(&open);
        answers.oldest = usize::try_from(offset).unwrap_or(usize::MAX);
        let begins = |run: &[u8]| run::begins_row(run, answers.oldest);
        let all_expired = answers.runs.is_empty() && answers.oldest == answers.open.bytes().len();
        if !all_expired && !run_of(&answers.runs, &answers.open, 0).is_some_and(begins) {
            return Err(corrupt("the oldest entry is not at a row boundary"));
        }
        let (mut count, mut bytes) = (0, 0);
        let index = Index::of(rows, |insert| {
            answers.each(|key, position, response| {
                insert(key, position);
                count += 1;
                bytes += entry_bytes(response);
            });
        });
        (answers.count, answers.bytes, answers.index) = (count, bytes, Some(index));
        answers.unsaved = Unsaved { anything: false, removed_from: first, written_from: last };
        Ok(answers)
    }
}

#[cfg(test)]
mod tests;
