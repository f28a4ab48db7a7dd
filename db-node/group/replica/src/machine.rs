//! Type-erased state machines, so that the replication code is compiled only once.

use std::sync::Arc;

use agora_machine::{
    Changes, CorruptRecord, History, HistoryRows, LINEAGE, Malformed, Record, StateMachine, Summary, System,
    TableId, Timestamp,
};
use agora_proto::shop;
use bytes::Bytes;

use crate::branches::Branches;

/// Builds a state machine from its records.
type Load = fn(&mut dyn Iterator<Item = Record>, &History) -> Result<Box<dyn AnyMachine>, CorruptRecord>;

/// The command validator and constructor of a state machine type.
#[derive(Clone, Copy, Debug)]
pub struct MachineKind {
    /// See [`StateMachine::RULES`].
    pub rules: u32,
    pub check: fn(&[u8]) -> Result<(), Malformed>,
    pub is_write: fn(&[u8]) -> bool,
    pub(crate) load: Load,
    /// What a Raft member's handshake gives as its protocol.
    pub raft_name: &'static str,
}

impl MachineKind {
    /// The kind of `M`.
    #[must_use]
    pub fn of<M: StateMachine>() -> MachineKind {
        MachineKind {
            rules: M::RULES,
            check: M::check,
            is_write: M::is_write,
            load: |records, history| Ok(Box::new(WithBranches::<M>::load(records, history)?)),
            raft_name: "raft",
        }
    }

    /// The WAL metadata without which the last release would not replay the log after a rollback.
    pub fn rules_meta(self) -> (&'static str, Option<Vec<u8>>) {
        ("rules", Some(self.rules.to_be_bytes().into()))
    }

    /// Names its Raft group in the handshake, so that the members refuse those of the cluster's other Raft group.
    #[must_use]
    pub fn in_raft_group(self, name: &'static str) -> MachineKind {
        MachineKind { raft_name: name, ..self }
    }
}

/// A state machine, and the branches of the log that has led to its state.
#[derive(Clone, Default)]
pub(crate) struct WithBranches<M> {
    pub(crate) machine: M,
    pub(crate) branches: Branches,
}

impl<M: StateMachine> WithBranches<M> {
    fn load(records: &mut dyn Iterator<Item = Record>, history: &History) -> Result<Self, CorruptRecord> {
        let mut rows = Vec::new();
        let others = records.filter_map(|record| match record.table() {
            Ok(LINEAGE) => {
                rows.push(record);
                None
            }
            _ => Some(record),
        });
        let machine = M::load_with(others, history)?;
        let branches = match Branches::load(&rows)? {
            Some(branches) => branches,
            // A machine with cluster versions may share its group with builds that record no branches.
            None if machine.system().is_some() => Branches::unrecorded(has_user_data(&machine)),
            None => Branches::default(),
        };
        Ok(WithBranches { machine, branches })
    }
}

/// The system tables sort after all others.
fn has_user_data(machine: &impl StateMachine) -> bool {
    machine.records().next().is_some_and(|record| !record.table().is_ok_and(System::owns))
}

/// The dyn-compatible part of [`StateMachine`], with the branches.
pub(crate) trait AnyMachine: FrozenState {
    fn branches(&self) -> &Branches;
    fn branches_mut(&mut self) -> &mut Branches;
    fn has_user_data(&self) -> bool;
    fn apply_all(&mut self, commands: &[(Timestamp, Bytes)]) -> Vec<Bytes>;
    fn query(&self, local_now: Timestamp, query: &[u8]) -> Result<Bytes, Malformed>;
    fn maintenance(&self, local_now: Timestamp) -> Option<Bytes>;
    fn news(&self) -> &[u64];
    fn take_changes(&mut self) -> Changes;
    fn system(&self) -> Option<Summary>;
    fn shop(&self) -> Option<&Arc<shop::State>>;
    fn live_records(&self) -> Box<dyn Iterator<Item = Record> + '_>;
    fn history_rows(&mut self) -> Vec<&mut HistoryRows>;
    fn command_reads_history(&self, command: &[u8]) -> bool;
    fn is_long(&self, query: &[u8]) -> bool;
    fn is_premature(&self, query: &[u8]) -> bool;
    fn cloned(&self) -> Box<dyn AnyMachine>;
    /// Leaves an empty machine.
    fn take(&mut self) -> Box<dyn AnyMachine>;
    /// Takes a snapshot in constant time.
    fn frozen(&self) -> Arc<dyn FrozenState>;
}

impl<M: StateMachine> AnyMachine for WithBranches<M> {
    fn branches(&self) -> &Branches {
        &self.branches
    }
    fn branches_mut(&mut self) -> &mut Branches {
        &mut self.branches
    }
    fn has_user_data(&self) -> bool {
        has_user_data(&self.machine)
    }
    fn apply_all(&mut self, commands: &[(Timestamp, Bytes)]) -> Vec<Bytes> {
        self.machine.apply_all(commands)
    }
    fn query(&self, local_now: Timestamp, query: &[u8]) -> Result<Bytes, Malformed> {
        self.machine.query(local_now, query)
    }
    fn maintenance(&self, local_now: Timestamp) -> Option<Bytes> {
        self.machine.maintenance(local_now)
    }
    fn news(&self) -> &[u64] {
        self.machine.news()
    }
    fn take_changes(&mut self) -> Changes {
        let mut changes = self.machine.take_changes();
        self.branches.take_changes(&mut changes);
        changes
    }
    fn system(&self) -> Option<Summary> {
        self.machine.system()
    }
    fn shop(&self) -> Option<&Arc<shop::State>> {
        self.machine.shop()
    }
    fn live_records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        Box::new(self.machine.live_records().chain(self.branches.records()))
    }
    fn history_rows(&mut self) -> Vec<&mut HistoryRows> {
        self.machine.history_rows()
    }
    fn command_reads_history(&self, command: &[u8]) -> bool {
        self.machine.command_reads_history(command)
    }
    fn is_long(&self, query: &[u8]) -> bool {
        self.machine.is_long(query)
    }
    fn is_premature(&self, query: &[u8]) -> bool {
        self.machine.is_premature(query)
    }

    fn cloned(&self) -> Box<dyn AnyMachine> {
        Box::new(self.clone())
    }

    fn take(&mut self) -> Box<dyn AnyMachine> {
        Box::new(std::mem::take(self))
    }

    fn frozen(&self) -> Arc<dyn FrozenState> {
        Arc::new(self.clone())
    }
}

/// An immutable state, for snapshots and checksums.
pub trait FrozenState: Send + Sync {
    /// All records, in a fixed order.
    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_>;

    /// Those of one table, or any that include them.
    fn table(&self, _id: TableId) -> Box<dyn Iterator<Item = Record> + '_> {
        self.records()
    }

    /// Derived index entries, which the checksum also covers.
    fn indexes(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        Box::new(std::iter::empty())
    }

    /// The checksum of all records and indexes in their order.
    fn checksum(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        for record in self.records().chain(self.indexes()) {
            for part in [&record.key, &record.value] {
                hasher.update(&(part.len() as u64).to_be_bytes());
                hasher.update(part);
            }
        }
        hasher.finalize()
    }
}

impl<M: StateMachine> FrozenState for WithBranches<M> {
    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        Box::new(self.machine.records().chain(self.branches.records()))
    }
    fn table(&self, id: TableId) -> Box<dyn Iterator<Item = Record> + '_> {
        self.machine.table(id)
    }
    fn indexes(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        self.machine.indexes()
    }
}

pub struct EmptyState;

impl FrozenState for EmptyState {
    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        Box::new(std::iter::empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A state machine with one index entry and no records.
    #[derive(Clone, Default)]
    struct Indexed(&'static str);

    impl StateMachine for Indexed {
        fn check(_: &[u8]) -> Result<(), Malformed> {
            Ok(())
        }

        fn apply(&mut self, _: Timestamp, _: &[u8]) -> Bytes {
            Bytes::new()
        }

        fn query(&self, _: Timestamp, _: &[u8]) -> Result<Bytes, Malformed> {
            Ok(Bytes::new())
        }

        fn maintenance(&self, _: Timestamp) -> Option<Bytes> {
            None
        }

        fn take_changes(&mut self) -> Changes {
            Changes::default()
        }

        fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
            Box::new(std::iter::empty())
        }

        fn indexes(&self) -> Box<dyn Iterator<Item = Record> + '_> {
            Box::new(std::iter::once(Record { key: "word".into(), value: self.0.into() }))
        }

        fn load(_: impl Iterator<Item = Record>) -> Result<Self, CorruptRecord> {
            Ok(Indexed::default())
        }
    }

    #[test]
    fn equal_records_with_different_indexes_have_different_checksums() {
        let checksum =
            |word| WithBranches { machine: Indexed(word), branches: Branches::default() }.checksum();
        assert_eq!(checksum("1"), checksum("1"));
        assert_ne!(checksum("1"), checksum("2"));
    }
}
