//! The transactional outbox, which keeps the history store in step with the state store.
//!
//! Changes of history are committed to the state store as numbered batches, atomically with the live state and
//! the log position. They reach the history store only after that commit is durable, and leave the outbox only
//! after that. So the history store is never ahead, and the outbox holds all that it lacks.

use std::collections::BTreeMap;

use agora_machine::{Change, Record, TableId, WriteChange, decode, encode};
use agora_proto::snapshot as pb;
use bytes::Bytes;
use prost::Message;

use super::history::HistoryDisk;

/// The key of the [`Header`]. A batch's key adds its number. They sort before every table.
const KEY: &[u8] = b"\0history";
const BATCH_BYTES: usize = 256 << 10;

/// The history store's id, the number of the next batch, and the least mark of each table. A table's mark is the
/// number of the first batch that it may lack.
type Header = (u64, u64, BTreeMap<u8, u64>);

/// Calls back with each of some changes.
pub(super) type Each<'a> = &'a mut dyn FnMut(&mut WriteChange<'_>);

/// The batches `first..next` are in the state store, and those below `flushed` in the history store too.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outbox {
    first: u64,
    flushed: u64,
    next: u64,
}

impl Outbox {
    /// An empty outbox for a new generation of the state store.
    pub(super) fn successor(self) -> Outbox {
        Outbox { first: self.next, flushed: self.next, next: self.next }
    }

    /// The changes of the state store that add these changes of history, and drop the flushed batches.
    pub(super) fn append(&mut self, each: Each<'_>, history: &dyn HistoryDisk) -> Vec<Change> {
        let mut changes: Vec<_> =
            (self.first..self.flushed).map(|number| Change { key: key(number), value: None }).collect();
        self.first = self.flushed;
        let mut batches: Vec<Vec<u8>> = Vec::new();
        each(&mut |key, value| {
            if batches.last().is_none_or(|batch| batch.len() >= BATCH_BYTES) {
                batches.push(Vec::new());
            }
            // An empty value is a removal. Concatenated messages merge their records.
            let [key, value] = [key, value.unwrap_or_default()].map(Bytes::copy_from_slice);
            let records = pb::Records { records: vec![pb::Record { key, value }] };
            batches.last_mut().into_iter().for_each(|batch| batch.extend(records.encode_to_vec()));
        });
        for batch in batches {
            changes.push(Change { key: key(self.next), value: Some(batch.into()) });
            self.next += 1;
        }
        if !changes.is_empty() {
            changes.insert(0, self.header(history));
        }
        changes
    }

    pub(super) fn header(&self, history: &dyn HistoryDisk) -> Change {
        let header: Header = (history.id(), self.next, history.marks());
        Change { key: Bytes::from_static(KEY), value: Some(encode(&header)) }
    }

    /// Runs `write`, which must bring the history store up to the last batch. That must be durable.
    pub(super) fn flush(&mut self, history: &dyn HistoryDisk, write: impl FnOnce()) {
        history.set_mark(self.next);
        write();
        self.flushed = self.next;
    }
}

fn key(number: u64) -> Bytes {
    [KEY, &number.to_be_bytes()].concat().into()
}

pub(super) fn owns(record: &Record) -> bool {
    record.key.starts_with(KEY)
}

/// An outbox as it is found at startup.
pub(super) struct Found {
    header: Header,
    first: u64,
    /// The last change of each row. An empty value is a removal.
    rows: BTreeMap<Bytes, Bytes>,
}

impl Found {
    /// `None` if there are no records: the state store then holds the history tables itself.
    pub(super) fn read(mut records: impl Iterator<Item = Record>) -> Result<Option<Found>, String> {
        let Some(record) = records.next() else { return Ok(None) };
        let header: Header =
            if record.key == KEY { decode(&record.value)? } else { Err("it has no header")? };
        let (mut rows, mut keys) = (BTreeMap::new(), Vec::new());
        for record in records {
            let batch = pb::Records::decode(record.value).map_err(|error| error.to_string())?;
            rows.extend(batch.records.into_iter().map(|row| (row.key, row.value)));
            keys.push(record.key);
        }
        let first = header.1.saturating_sub(keys.len() as u64);
        if !keys.into_iter().eq((first..header.1).map(key)) {
            return Err("a batch is missing".into());
        }
        Ok(Some(Found { header, first, rows }))
    }

    /// The history store to open. `None` if the outbox still holds all rows.
    pub(super) fn history_id(&self) -> Option<u64> {
        let (id, _, marks) = &self.header;
        (!marks.is_empty()).then_some(*id)
    }

    /// Checks that the history store is neither behind the outbox nor ahead of it.
    pub(super) fn check(&self, history: &dyn HistoryDisk) -> Result<(), &'static str> {
        let ((_, next, least), marks) = (&self.header, history.marks());
        if least.iter().any(|(table, least)| marks.get(table).is_none_or(|mark| mark < least)) {
            return Err("its history store has lost rows");
        }
        if marks.values().any(|mark| mark > next) {
            return Err("its history store is ahead of its state, which has lost changes");
        }
        Ok(())
    }

    /// Writes the batches to the history store, which may have some of them already. They must be durable.
    pub(super) fn replay(self, history: &dyn HistoryDisk) -> Outbox {
        let mut outbox = Outbox { first: self.first, flushed: self.first, next: self.header.1 };
        let rows =
            self.rows.iter().map(|(key, value)| (&key[..], Some(&value[..]).filter(|it| !it.is_empty())));
        let rows: Vec<_> = rows.filter(|(key, _)| !key.is_empty()).collect();
        outbox.flush(history, || {
            for table in rows.chunk_by(|(one, _), (other, _)| one[0] == other[0]) {
                history.write(TableId(table[0].0[0]), &mut table.iter().copied());
            }
        });
        outbox
    }
}
