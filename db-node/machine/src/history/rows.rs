//! The encoded rows of a history table: a write buffer on top of a view of the store.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use byteview::ByteView;
use imbl::OrdMap;

use super::store::{History, HistoryView, Order};
use crate::changes::{Changes, HistoryPart, Unsaved};
use crate::record::{KEY_BYTES_MAX, Record, TableId};
use crate::steps;

/// Memory of a buffered row besides its bytes.
const ROW_OVERHEAD_BYTES: usize = 120;
/// Tables from this id on are indexes.
pub(crate) const FIRST_INDEX: u8 = 128;

/// A key in a write buffer. Its head decides most comparisons without a call to `memcmp`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// The first bytes, padded with zeros.
    head: [u64; 2],
    bytes: ByteView,
}

impl From<&[u8]> for Key {
    fn from(bytes: &[u8]) -> Key {
        let head = u128::from_be_bytes(std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0)));
        Key { head: [(head >> 64) as u64, head as u64], bytes: bytes.into() }
    }
}

/// The rows of a history table. A key starts with the table's id, and a value is never empty.
///
/// Ids below 128 are for records. Those from 128 to 239 are for indexes, which a state machine derives from its
/// records: they are stored, but are in no snapshot and no checksum.
#[derive(Clone, Debug)]
pub struct HistoryRows {
    id: TableId,
    history: History,
    stored: Option<Arc<dyn HistoryView>>,
    /// `None` is a tombstone for a stored row.
    buffer: OrdMap<Key, Option<ByteView>>,
    /// Overwritten rows count again, so that it also bounds what was written since the last flush.
    buffered_bytes: usize,
    changed: Unsaved<BTreeMap<Key, Option<ByteView>>>,
}

impl HistoryRows {
    pub(crate) fn new(id: TableId, history: &History) -> Self {
        debug_assert!(history.0.is_none() || (1..240).contains(&id.0), "{id:?} is reserved");
        let stored = history.0.as_ref().and_then(|store| store.view(id));
        let (buffer, changed) = Default::default();
        HistoryRows { id, history: history.clone(), stored, buffer, buffered_bytes: 0, changed }
    }

    /// Lets go of the store, and forgets every row.
    pub fn close(&mut self) {
        *self = HistoryRows::new(self.id, &History::default());
    }

    pub(crate) fn id(&self) -> TableId {
        self.id
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        steps::count(1);
        match self.buffer.get(&Key::from(key)) {
            Some(buffered) => buffered.as_deref().map(Bytes::copy_from_slice),
            None => self.stored.as_ref().filter(|_| key.len() <= KEY_BYTES_MAX)?.get(key),
        }
    }

    /// Writes a row, or removes it.
    pub(crate) fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        let (key, value) = (Key::from(key), value.map(ByteView::from));
        self.changed.0.insert(key.clone(), value.clone());
        self.buffer(key, value);
    }

    /// As [`HistoryRows::put`], while a state is loaded: it is no change, and flushes a full buffer.
    pub(crate) fn load(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.buffer(key.into(), value.map(ByteView::from));
        if self.history.0.as_ref().is_some_and(|store| self.buffered_bytes >= store.buffer_bytes()) {
            self.flush();
            self.rebase();
        }
    }

    fn buffer(&mut self, key: Key, value: Option<ByteView>) {
        debug_assert!(
            key.bytes.first() == Some(&self.id.0) && value.as_ref().is_none_or(|it| !it.is_empty())
        );
        self.buffered_bytes += ROW_OVERHEAD_BYTES + key.bytes.len() + value.as_ref().map_or(0, |it| it.len());
        if value.is_none() && self.stored.is_none() {
            self.buffer.remove(&key);
        } else {
            self.buffer.insert(key, value);
        }
    }

    /// The rows from `start` up to, but not including, `end`.
    pub(crate) fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        order: Order,
    ) -> Box<dyn Iterator<Item = Record> + '_> {
        if start >= end {
            return Box::new(std::iter::empty());
        }
        let buffered = self.buffer.range(Key::from(start)..Key::from(end));
        let buffered: Box<dyn Iterator<Item = _>> = match order {
            Order::Ascending => Box::new(buffered),
            Order::Descending => Box::new(buffered.rev()),
        };
        let stored = self.stored.as_ref().map(|view| view.scan(start, end, order));
        let (mut buffered, mut stored) = (buffered.peekable(), stored.into_iter().flatten().peekable());
        Box::new(std::iter::from_fn(move || {
            loop {
                steps::count(1);
                let Some((Key { bytes: key, .. }, _)) = buffered.peek() else { return stored.next() };
                let stored_comes = stored.peek().map_or(Ordering::Greater, |row| match order {
                    Order::Ascending => row.key[..].cmp(key),
                    Order::Descending => key[..].cmp(&row.key),
                });
                match stored_comes {
                    Ordering::Less => return stored.next(),
                    Ordering::Equal => drop(stored.next()),
                    Ordering::Greater => {}
                }
                if let (key, Some(value)) = buffered.next()? {
                    return Some(Record {
                        key: Bytes::copy_from_slice(&key.bytes),
                        value: Bytes::copy_from_slice(value),
                    });
                }
            }
        }))
    }

    /// A key above all of this table's.
    pub(crate) fn end(&self) -> [u8; 1] {
        [self.id.0.saturating_add(1)]
    }

    /// Moves what changed since the last call to the end of `changes`.
    pub fn take_changes(&mut self, changes: &mut Changes) {
        let rows = std::mem::take(&mut self.changed.0).into_iter().map(|(key, value)| (key.bytes, value));
        changes.push_history(HistoryPart { is_index: self.id.0 >= FIRST_INDEX, rows: rows.collect() });
    }

    /// The approximate memory of the write buffer.
    pub fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// The rows in the write buffer, in key order. `None` is a removal.
    pub fn buffered(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.buffer.iter().map(|(key, value)| (&key.bytes[..], value.as_deref()))
    }

    /// Writes the buffer to the store, if there is one. Call it on a clone to let commands go on meanwhile.
    pub fn flush(&self) {
        if let Some(store) = self.history.0.as_ref().filter(|_| !self.buffer.is_empty()) {
            store.write(self.id, &mut self.buffered());
        }
    }

    /// Takes a new view of the store.
    pub fn renew_view(&mut self) {
        self.stored = self.history.0.as_ref().and_then(|store| store.view(self.id));
    }

    /// Drops the flushed rows from the buffer, and reads them from the store from now on. Changes must not have
    /// been taken since the flush began: those that are left tell which rows it has missed.
    pub fn rebase(&mut self) {
        if self.history.0.is_none() {
            return;
        }
        self.renew_view();
        (self.buffer, self.buffered_bytes) = Default::default();
        for (key, value) in self.changed.0.clone() {
            self.buffer(key, value);
        }
    }
}

// A failed read changes nothing, and the replica discards a state that fails within a command.
impl std::panic::UnwindSafe for HistoryRows {}
impl std::panic::RefUnwindSafe for HistoryRows {}
