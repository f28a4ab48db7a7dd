//! The deduplication table, which makes a retried command take effect once.
//!
//! For each idempotency key it keeps the command's fingerprint and response for 24 hours, as replicated
//! state. Its size is bounded in bytes. At the bound new keys are refused, since early eviction could apply a
//! command twice.
//!
//! Entries arrive and expire in log-time order, so they form a queue. The queue is a history table of *runs*,
//! a few kilobytes each, with an index from keys to rows. Only its first and last run are held in RAM.

mod load;
mod run;

use agora_sabotage::Guarantee;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::changes::Changes;
use crate::history::{FIRST_INDEX, History, HistoryRows, Order};
use crate::record::{Record, TableId, decode, encode, encode_key};
use crate::time::Timestamp;
pub use load::DedupLoader;
use run::{HEADER_BYTES, KEY_BYTES, OpenRun, ROW_BYTES, Row};

/// The default size limit of the table. An entry counts as its response plus [`ANSWER_OVERHEAD_BYTES`].
pub const DEDUP_BYTES_MAX: u64 = 2560 << 20;
/// The size of an entry without its response: key, fingerprint, time, length and index entry.
pub const ANSWER_OVERHEAD_BYTES: u64 = ROW_BYTES as u64 + 25;

/// The key of the record that points to the oldest entry.
const OLDEST: u64 = u64::MAX;

/// SHA-256 of a scope and key, or of a request.
type Hash = [u8; 32];

/// The result of looking up an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recorded {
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
#[derive(Clone, Debug)]
pub struct DedupTable {
    bytes_max: u64,
    runs: HistoryRows,
    /// From a key to its run's number and its offset there. The empty key holds the [`Queue`].
    index: HistoryRows,
    queue: Queue,
    /// The first run, unless that is the open one.
    front: Bytes,
    /// The last run, which takes appends. `runs` has it as it was when the changes were last taken.
    open: OpenRun,
    is_dirty: bool,
}

/// What it would take a scan of all runs to find out.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Queue {
    /// The numbers of the first and of the open run.
    first: u64,
    last: u64,
    /// The offset of the oldest entry in the first run. Earlier rows have expired.
    oldest: usize,
    count: u64,
    bytes: u64,
}

impl DedupTable {
    /// Creates an empty table in RAM, which refuses new keys while it holds `bytes_max` or more.
    pub fn new(id: TableId, bytes_max: u64) -> Self {
        DedupTable::empty(id, bytes_max, &History::default())
    }

    fn empty(id: TableId, bytes_max: u64, history: &History) -> Self {
        DedupTable {
            bytes_max,
            runs: HistoryRows::new(id, history),
            index: HistoryRows::new(TableId(id.0 ^ FIRST_INDEX), history),
            queue: Queue { first: 0, last: 0, oldest: HEADER_BYTES, count: 0, bytes: 0 },
            front: Bytes::new(),
            open: OpenRun::default(),
            is_dirty: false,
        }
    }

    /// Looks up a command by its key and fingerprint.
    pub(crate) fn look_up(&mut self, key: &Hash, fingerprint: &Hash) -> Recorded {
        if agora_sabotage::breaks(Guarantee::OnceOnly) {
            return Recorded::New;
        }
        let found = self.find(key, |row| match row.has_fingerprint(fingerprint) {
            true => Recorded::Answered(Bytes::copy_from_slice(row.response)),
            false => Recorded::Reused,
        });
        found.unwrap_or(if self.queue.bytes >= self.bytes_max { Recorded::Full } else { Recorded::New })
    }

    /// Whether the key is recorded with this fingerprint.
    pub fn matches(&self, key: &Hash, fingerprint: &Hash) -> bool {
        self.find(key, |row| row.has_fingerprint(fingerprint)) == Some(true)
    }

    fn find<T>(&self, key: &Hash, read: impl FnOnce(Row<'_>) -> T) -> Option<T> {
        if self.is_empty() {
            return None;
        }
        let position = decode::<(u64, usize)>(&self.index.get(&self.index_key(key))?).ok();
        let found = position.and_then(|(number, offset)| {
            let sealed = (number != self.queue.last).then(|| self.sealed(number));
            let row = run::row(sealed.as_deref().unwrap_or(self.open.bytes()), offset)?;
            row.has_key(key).then(|| read(row))
        });
        assert!(found.is_some(), "the deduplication index points to {position:?}, which has another key");
        found
    }

    fn sealed(&self, number: u64) -> Bytes {
        let run = self.runs.get(&self.run_key(number));
        assert!(run.is_some(), "deduplication run {number} is missing");
        run.unwrap_or_default()
    }

    fn run_key(&self, number: u64) -> Bytes {
        encode_key(self.id(), &number)
    }

    fn index_key(&self, key: &[u8]) -> [u8; 1 + KEY_BYTES] {
        std::array::from_fn(|at| if at == 0 { self.index.id().0 } else { key[at - 1] })
    }

    /// Records the response to a new command.
    pub fn remember(&mut self, now: Timestamp, key: Hash, fingerprint: Hash, response: &[u8]) {
        if !self.open.takes(now.0) {
            let complete = std::mem::take(&mut self.open).complete();
            self.runs.put(&self.run_key(self.queue.last), Some(&complete));
            if self.queue.first == self.queue.last {
                self.front = complete;
            }
            self.queue.last += 1;
            self.drop_expired_run();
        }
        let position = (self.queue.last, self.open.append(now.0, &key, &fingerprint, response));
        self.index.put(&self.index_key(&key), Some(&encode(&position)));
        self.queue.count += 1;
        self.queue.bytes += entry_bytes(response);
        self.is_dirty = true;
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
        let Some(row) = self.oldest() else { return };
        let (key, bytes, end) = (self.index_key(row.key), entry_bytes(row.response), row.end);
        self.index.put(&key, None);
        self.queue.count -= 1;
        self.queue.bytes -= bytes;
        self.queue.oldest = end;
        self.is_dirty = true;
        self.drop_expired_run();
    }

    /// Drops the first run if it is sealed and all its entries have expired.
    fn drop_expired_run(&mut self) {
        if self.queue.first < self.queue.last && self.queue.oldest >= self.front.len() {
            self.runs.put(&self.run_key(self.queue.first), None);
            self.queue.first += 1;
            self.queue.oldest = HEADER_BYTES;
            self.read_front();
        }
    }

    fn read_front(&mut self) {
        let Queue { first, last, .. } = self.queue;
        self.front = if first < last { self.sealed(first) } else { Bytes::new() };
    }

    fn first_run(&self) -> &[u8] {
        if self.queue.first == self.queue.last { self.open.bytes() } else { &self.front }
    }

    fn oldest(&self) -> Option<Row<'_>> {
        run::row(self.first_run(), self.queue.oldest)
    }

    /// The expired entries whose responses are still in a record.
    fn unerased(&self) -> impl Iterator<Item = Row<'_>> {
        let expired = run::rows(self.first_run()).take_while(|row| row.end <= self.queue.oldest);
        expired.filter(|row| row.response.iter().any(|byte| *byte != 0))
    }

    /// Whether a record holds the response of an expired entry that is older than `kept_ms`.
    pub fn any_unerased_older(&self, now: Timestamp, kept_ms: u64) -> bool {
        self.unerased().next().is_some_and(|row| row.at_ms.saturating_add(kept_ms) < now.0)
    }

    /// Overwrites the responses of expired entries with zeros. A run is dropped only once it is full and has expired as
    /// a whole, which may never happen in a quiet shop.
    pub fn erase_expired_responses(&mut self) {
        let mut erased = self.first_run().to_vec();
        self.unerased().for_each(|row| erased[row.end - row.response.len()..row.end].fill(0));
        if erased == self.first_run() {
            return;
        }
        if self.queue.first == self.queue.last {
            (self.open, self.is_dirty) = (OpenRun::of(&erased), true);
        } else {
            self.runs.put(&self.run_key(self.queue.first), Some(&erased));
            self.front = erased.into();
        }
    }

    /// The number of entries.
    pub fn len(&self) -> u64 {
        self.queue.count
    }

    /// The space charged for the entries.
    pub fn bytes(&self) -> u64 {
        self.queue.bytes
    }

    /// Whether at most a tenth of the capacity is free. Callers may reserve that for important commands.
    pub fn is_nearly_full(&self) -> bool {
        self.queue.bytes >= self.bytes_max / 10 * 9
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.queue.count == 0
    }

    /// The table's id.
    pub fn id(&self) -> TableId {
        self.runs.id()
    }

    /// For [`StateMachine::history_rows`](crate::StateMachine::history_rows).
    pub fn history_rows(&mut self) -> [&mut HistoryRows; 2] {
        [&mut self.runs, &mut self.index]
    }

    /// Moves what changed since the last call to the end of `changes`.
    pub fn take_changes(&mut self, changes: &mut Changes) {
        if std::mem::take(&mut self.is_dirty) {
            for Record { key, value } in self.last_records() {
                self.runs.put(&key, Some(&value));
            }
            self.index.put(&[self.index.id().0], Some(&encode(&self.queue)));
        }
        self.history_rows().into_iter().for_each(|rows| rows.take_changes(changes));
    }

    /// The state as records, in a fixed order.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let (first, last) = (self.run_key(self.queue.first), self.run_key(self.queue.last));
        self.runs.scan(&first, &last, Order::Ascending).chain(self.last_records())
    }

    /// The open run, and the pointer to the oldest entry.
    fn last_records(&self) -> Vec<Record> {
        let Some(open) = self.open.non_empty() else { return Vec::new() };
        let Queue { first, last, oldest, .. } = self.queue;
        vec![
            Record { key: self.run_key(last), value: Bytes::copy_from_slice(open) },
            Record { key: self.run_key(OLDEST), value: encode(&(first, oldest as u64)) },
        ]
    }
}

fn entry_bytes(response: &[u8]) -> u64 {
    response.len() as u64 + ANSWER_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests;
