//! The change set of a state.
//!
//! Taking the changes holds the state only briefly. Any remaining encoding is deferred to the writer, which
//! runs concurrently with commands and queries.

use std::fmt;

use bytes::Bytes;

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
}

/// The changes of one table.
pub(crate) trait Part: Send {
    fn len(&self) -> usize;
    fn each(&self, write: &mut WriteChange<'_>);
}

impl Changes {
    /// Whether nothing has changed.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    pub(crate) fn push(&mut self, part: impl Part + 'static) {
        if part.len() > 0 {
            self.parts.push(Box::new(part));
        }
    }

    /// Encodes each change in order and passes it to `write`.
    pub fn each(&self, write: &mut WriteChange<'_>) {
        self.parts.iter().for_each(|part| part.each(write));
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
        let count: usize = self.parts.iter().map(|part| part.len()).sum();
        write!(f, "{count} changes")
    }
}

impl Part for Vec<Change> {
    fn len(&self) -> usize {
        Vec::len(self)
    }

    fn each(&self, write: &mut WriteChange<'_>) {
        self.iter().for_each(|change| write(&change.key, change.value.as_deref()));
    }
}
