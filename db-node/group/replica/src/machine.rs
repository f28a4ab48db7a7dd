//! Type-erased state machines, so that the replication code is compiled only once.

use std::sync::Arc;

use agora_machine::{
    Changes, CorruptRecord, History, HistoryRows, Malformed, Record, StateMachine, Summary, TableId,
    Timestamp,
};
use agora_proto::shop;
use bytes::Bytes;

/// Builds a state machine from its records.
type Load = fn(&mut dyn Iterator<Item = Record>, &History) -> Result<Box<dyn AnyMachine>, CorruptRecord>;

/// The command validator and constructor of a state machine type.
#[derive(Clone, Copy, Debug)]
pub struct MachineKind {
    /// See [`StateMachine::RULES`].
    pub rules: u32,
    pub check: fn(&[u8]) -> Result<(), Malformed>,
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
            load: |records, history| Ok(Box::new(M::load_with(records, history)?)),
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

/// The dyn-compatible part of [`StateMachine`].
pub(crate) trait AnyMachine: FrozenState {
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

impl<M: StateMachine> AnyMachine for M {
    fn apply_all(&mut self, commands: &[(Timestamp, Bytes)]) -> Vec<Bytes> {
        StateMachine::apply_all(self, commands)
    }
    fn query(&self, local_now: Timestamp, query: &[u8]) -> Result<Bytes, Malformed> {
        StateMachine::query(self, local_now, query)
    }
    fn maintenance(&self, local_now: Timestamp) -> Option<Bytes> {
        StateMachine::maintenance(self, local_now)
    }
    fn news(&self) -> &[u64] {
        StateMachine::news(self)
    }
    fn take_changes(&mut self) -> Changes {
        StateMachine::take_changes(self)
    }
    fn system(&self) -> Option<Summary> {
        StateMachine::system(self)
    }
    fn shop(&self) -> Option<&Arc<shop::State>> {
        StateMachine::shop(self)
    }
    fn live_records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        StateMachine::live_records(self)
    }
    fn history_rows(&mut self) -> Vec<&mut HistoryRows> {
        StateMachine::history_rows(self)
    }
    fn command_reads_history(&self, command: &[u8]) -> bool {
        StateMachine::command_reads_history(self, command)
    }
    fn is_long(&self, query: &[u8]) -> bool {
        StateMachine::is_long(self, query)
    }
    fn is_premature(&self, query: &[u8]) -> bool {
        StateMachine::is_premature(self, query)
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

impl<M: StateMachine> FrozenState for M {
    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        StateMachine::records(self)
    }
    fn table(&self, id: TableId) -> Box<dyn Iterator<Item = Record> + '_> {
        StateMachine::table(self, id)
    }
    fn indexes(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        StateMachine::indexes(self)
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
        assert_eq!(Indexed("1").checksum(), Indexed("1").checksum());
        assert_ne!(Indexed("1").checksum(), Indexed("2").checksum());
    }
}
