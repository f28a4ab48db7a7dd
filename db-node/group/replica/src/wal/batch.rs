//! Folds consecutive writes into one atomic batch that leads to the same log.

use std::sync::Arc;

use agora_storage::{LogBatch, StorageError};

/// A batch takes no further write beyond this size.
const BATCH_BYTES: usize = 8 << 20;

pub type Outcome = Result<(), Arc<StorageError>>;

pub type Queue = Box<dyn Fn(Box<dyn Write>) + Send + Sync>;

/// An atomic change to the WAL. Both methods run on the writer's thread.
pub trait Write: Send {
    fn encode(&self, batch: &mut Batch);
    /// Called after the fsync, in the order of submission.
    fn complete(self: Box<Self>, outcome: Outcome);
}

#[derive(Default)]
pub struct Batch {
    folded: LogBatch,
    bytes: usize,
}

impl Batch {
    /// Takes as many writes as fit.
    pub fn gather(
        first: Box<dyn Write>,
        mut more: impl FnMut() -> Option<Box<dyn Write>>,
    ) -> (LogBatch, Vec<Box<dyn Write>>) {
        let (mut batch, mut writes, mut next) = (Batch::default(), Vec::new(), Some(first));
        while let Some(write) = next {
            write.encode(&mut batch);
            writes.push(write);
            next = if batch.bytes < BATCH_BYTES { more() } else { None };
        }
        (batch.folded, writes)
    }

    /// Sets a metadata value.
    pub fn set(&mut self, name: &'static str, value: Vec<u8>) {
        self.folded.meta.retain(|(other, _)| *other != name);
        self.bytes += value.len();
        self.folded.meta.push((name, Some(value)));
    }

    pub fn append(&mut self, position: u64, entry: Vec<u8>) {
        self.bytes += entry.len();
        self.folded.append.push((position, entry));
    }

    pub fn truncate_after(&mut self, last: u64) {
        // The log truncates before it appends.
        self.folded.append.retain(|(position, _)| *position <= last);
        self.folded.truncate_after = Some(self.folded.truncate_after.map_or(last, |other| other.min(last)));
    }

    pub fn purge_upto(&mut self, position: u64) {
        self.folded.purge_upto = self.folded.purge_upto.max(Some(position));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncation_spares_what_is_appended_after_it() {
        let mut batch = Batch::default();
        (5..8).for_each(|position| batch.append(position, vec![1]));
        batch.truncate_after(5);
        batch.append(6, vec![2]);
        let batch = batch.folded;
        assert_eq!((batch.append, batch.truncate_after), (vec![(5, vec![1]), (6, vec![2])], Some(5)));
    }

    #[test]
    fn the_last_write_of_a_key_wins() {
        let mut batch = Batch::default();
        for value in [3, 4] {
            batch.set("base", vec![value]);
            batch.purge_upto(value.into());
        }
        let batch = batch.folded;
        assert_eq!((batch.meta, batch.purge_upto), (vec![("base", Some(vec![4]))], Some(4)));
    }
}
