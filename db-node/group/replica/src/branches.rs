//! Keeps a log's [`Lineage`] as rows of the replicated state, beside those of the state machine. So it is saved, synced,
//! checksummed and sent in snapshots like any other row.

use agora_lineage::{Entry, Era, Lineage};
use agora_machine::{BRANCHES, Changes, CorruptRecord, LINEAGE, Record, Summary, Table, Timestamp};
use agora_proto::lineage as pb;
use prost::Message;

/// The key of the row with the last write. A branch's key is its first index plus 1.
const HEADER: u64 = 0;

/// Whether every member of a group with these system tables can record branches.
pub(crate) fn are_supported(system: Option<Summary>) -> bool {
    system.is_none_or(|system| system.cluster.version >= BRANCHES)
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Branches {
    lineage: Lineage,
    /// The log time of the last write, for operators to read.
    written: Timestamp,
    /// Each is a [`pb::Row`]. There are none before the first marker, since a build without branches can't load them.
    rows: Table<u64, Vec<u8>>,
}

impl Default for Branches {
    fn default() -> Branches {
        Branches { lineage: Lineage::default(), written: Timestamp::default(), rows: Table::new(LINEAGE) }
    }
}

impl Branches {
    /// For a state whose log is recorded only from its next marker on.
    pub(crate) fn unrecorded(has_writes: bool) -> Branches {
        Branches { lineage: Lineage::unrecorded(has_writes), ..Branches::default() }
    }

    /// For a state from a backup. It counts as one write, at this index of a log that no other copy has.
    pub(crate) fn restored(index: u64, time: Timestamp) -> Branches {
        let (mut branches, random) = (Branches::default(), crate::runtime::random_id().to_be_bytes());
        let entry = Entry::new(index, Era::default(), time.0, [&random[..]].into_iter(), |_| true);
        branches.extend(&[(entry, time)]);
        branches
    }

    pub(crate) fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    pub(crate) fn written(&self) -> Option<Timestamp> {
        Some(self.written).filter(|time| time.0 > 0)
    }

    /// Records applied entries, each with its log time.
    pub(crate) fn extend(&mut self, entries: &[(Entry, Timestamp)]) {
        let unchanged_below = self.lineage.branches().next_back().map_or(0, |branch| branch.first);
        for (entry, time) in entries {
            self.lineage.push(entry);
            if entry.has_write && self.lineage.is_recorded() {
                self.written = *time;
            }
        }
        if entries.is_empty() || !self.lineage.is_recorded() {
            return;
        }
        for branch in self.lineage.branches().rev().take_while(|branch| branch.first >= unchanged_below) {
            let row = pb::Row { branch: Some(branch.into()), ..pb::Row::default() };
            self.rows.insert(branch.first + 1, row.encode_to_vec());
        }
        let oldest = self.lineage.branches().next().map_or(0, |branch| branch.first);
        for forgotten in Vec::from_iter(self.rows.range(HEADER + 1..oldest + 1).map(|(key, _)| *key)) {
            self.rows.remove(&forgotten);
        }
        let last_write = self.lineage.last_write().map(Into::into);
        self.rows
            .insert(HEADER, pb::Row { branch: None, last_write, written_ms: self.written.0 }.encode_to_vec());
    }

    pub(crate) fn take_changes(&mut self, changes: &mut Changes) {
        self.rows.take_changes(changes);
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.rows.records()
    }

    /// `None` if there are no rows.
    pub(crate) fn load(records: &[Record]) -> Result<Option<Branches>, CorruptRecord> {
        let Some(first) = records.first() else { return Ok(None) };
        let mut branches = Branches::default();
        records.iter().try_for_each(|record| branches.rows.load(record))?;
        let mut lineage = pb::Lineage::default();
        for (_, row) in branches.rows.iter() {
            let row = pb::Row::decode(&row[..]).map_err(|error| first.corrupt(error.to_string()))?;
            lineage.branches.extend(row.branch);
            lineage.last_write = lineage.last_write.or(row.last_write);
            branches.written = branches.written.max(Timestamp(row.written_ms));
        }
        branches.lineage = Lineage::try_from(lineage).map_err(|error| first.corrupt(error.to_string()))?;
        Ok(Some(branches))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use agora_lineage::{BRANCHES_MAX, marker};

    use super::*;

    /// Every third entry is a marker, and the others are writes.
    fn entries(count: u64) -> Vec<(Entry, Timestamp)> {
        let entry = |index: u64| {
            let command = if index.is_multiple_of(3) { marker(index.into()) } else { vec![1] };
            let era = Era { number: 1, leader: 2 };
            (Entry::new(index, era, index, [&command[..]].into_iter(), |_| true), Timestamp(index))
        };
        (1..=count).map(entry).collect()
    }

    #[test]
    fn the_rows_are_the_same_however_entries_are_batched_and_load_as_the_same_lineage() {
        let entries = entries(3 * BRANCHES_MAX as u64 + 100);
        let [one, other] = [1, 5000].map(|batch| {
            let (mut branches, mut stored) = (Branches::unrecorded(true), BTreeMap::new());
            for entries in entries.chunks(batch) {
                branches.extend(entries);
                let mut changes = Changes::default();
                branches.take_changes(&mut changes);
                stored.extend(changes.encoded().into_iter().map(|change| (change.key, change.value)));
            }
            let stored = stored.into_iter().filter_map(|(key, value)| Some(Record { key, value: value? }));
            let stored = Vec::from_iter(stored);
            assert!(branches.records().eq(stored.iter().cloned()));
            assert_eq!(Branches::load(&stored).unwrap().unwrap().lineage, branches.lineage);
            stored
        });
        assert_eq!(one, other);
        assert_eq!(one.len(), BRANCHES_MAX + 1);
    }

    #[test]
    fn nothing_is_stored_before_the_first_marker() {
        let mut branches = Branches::unrecorded(false);
        branches.extend(&entries(2));
        assert_eq!(branches.records().count(), 0);
    }

    #[test]
    fn a_missing_row_is_corruption() {
        let mut branches = Branches::default();
        branches.extend(&entries(10));
        let mut records = Vec::from_iter(branches.records());
        records.remove(2);
        assert!(Branches::load(&records).unwrap_err().why.contains("not consecutive"));
    }
}
