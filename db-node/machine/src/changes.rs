//! The change set of a state.
//!
//! Taking the changes holds the state only briefly. Any remaining encoding is deferred to the writer, which
//! runs concurrently with commands and queries.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use byteview::ByteView;

/// A write or removal of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The table's id, then the encoded key.
    pub key: Bytes,
    /// `None` for a removal.
    pub value: Option<Bytes>,
}

/// Receives a changed record's key, and its value unless it was removed.
pub type WriteChange<'a> = dyn FnMut(&[u8], Option<&[u8]>) + 'a;

/// The changes of a state since they were last taken. The last change of a record wins.
#[derive(Default)]
pub struct Changes {
    /// Every part is non-empty.
    parts: Vec<Box<dyn Part>>,
    history: Vec<HistoryPart>,
}

/// A table's record of what it must save. A clone is a snapshot, which saves nothing, so its record starts empty.
#[derive(Debug, Default)]
pub(crate) struct Unsaved<T>(pub(crate) T);

impl<T: Default> Clone for Unsaved<T> {
    fn clone(&self) -> Self {
        Unsaved::default()
    }
}

/// The changes of one history table.
pub(crate) struct HistoryPart {
    pub(crate) is_index: bool,
    pub(crate) rows: Vec<(ByteView, Option<ByteView>)>,
}

/// The changes of one table.
pub(crate) trait Part: Send {
    fn len(&self) -> usize;
    fn each(&self, write: &mut WriteChange<'_>);
}

impl Changes {
    /// Whether nothing has changed.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.history.is_empty()
    }

    pub(crate) fn push(&mut self, part: impl Part + 'static) {
        if part.len() > 0 {
            self.parts.push(Box::new(part));
        }
    }

    pub(crate) fn push_history(&mut self, part: HistoryPart) {
        if !part.rows.is_empty() {
            self.history.push(part);
        }
    }

    /// Encodes each change of a record, live or in history, and passes it to `write`.
    pub fn each(&self, write: &mut WriteChange<'_>) {
        let in_history = self.history.iter().filter(|part| !part.is_index).flat_map(|part| &part.rows);
        let mut in_history: BTreeMap<_, _> =
            in_history.map(|(key, value)| (&key[..], value.as_deref())).collect();
        // A record that moves is removed from one table and written to the other.
        self.each_live(&mut |key, value| {
            if value.is_some() || !in_history.contains_key(key) {
                in_history.remove(key);
                write(key, value);
            }
        });
        in_history.into_iter().for_each(|(key, value)| write(key, value));
    }

    /// The same for the live tables only.
    pub fn each_live(&self, write: &mut WriteChange<'_>) {
        self.parts.iter().for_each(|part| part.each(write));
    }

    /// The same for the history tables only, with their indexes.
    pub fn each_in_history(&self, write: &mut WriteChange<'_>) {
        self.history.iter().flat_map(|part| &part.rows).for_each(|(key, value)| write(key, value.as_deref()));
    }

    /// Collects the encoded changes.
    pub fn encoded(&self) -> Vec<Change> {
        let mut all = Vec::new();
        self.each(&mut |key, value| {
            all.push(Change { key: Bytes::copy_from_slice(key), value: value.map(Bytes::copy_from_slice) });
        });
        all
    }
}

impl fmt::Debug for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let live = self.parts.iter().map(|part| part.len());
        let count: usize = live.chain(self.history.iter().map(|part| part.rows.len())).sum();
        write!(f, "{count} changes")
    }
}
