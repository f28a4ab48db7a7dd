//! Restores the protocol's durable state from the WAL at startup.

use agora_broadcast::{Base, BrokenLog, DiskId, Durable, Entry, Epoch, Incarnation, ListChange, Slot};
use agora_group_replica::machine::MachineKind;
use agora_group_replica::replica::{Replica, ReplicaError};
use agora_lineage::Era;
use agora_machine::Timestamp;
use agora_storage::{Log, LogBatch, REMEDIES, StorageError};

use crate::persist::{ACCEPTED, BASE, BOUND, INCARNATION, PROMISED};
use crate::records::{self, BadRecord};
use crate::{lineage, position};

/// How much of the log is read at a time.
const READ_BYTES: usize = 8 << 20;

/// Why a member can't start from its disk.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The storage layer failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A record can't be decoded.
    #[error("the log's {what} can't be read: {error}")]
    Record {
        /// The record's name.
        what: String,
        /// The cause.
        error: BadRecord,
    },
    /// The records contradict each other.
    #[error("the log is inconsistent: {0}")]
    Broken(#[from] BrokenLog),
    /// A required record is missing.
    #[error("the log has no {0}, although this node was started before; its disk has lost data")]
    Missing(&'static str),
    /// There is a gap between the state and the log.
    #[error("the state is at slot {applied}, but the log starts after {base}; its disk has lost data")]
    StateBehindLog {
        /// The last applied slot.
        applied: u64,
        /// The last purged slot.
        base: u64,
    },
}

impl RestoreError {
    pub(crate) fn remedies(&self) -> &'static str {
        if let RestoreError::Storage(error) = self { error.remedies() } else { REMEDIES }
    }
}

/// Loads the durable state and persists a new incarnation.
/// Member ids are below `members`, and `applied` is the replica's position. Blocks.
pub(crate) fn restore(
    log: &Log,
    kind: MachineKind,
    disk: DiskId,
    members: u16,
    applied: Option<(Slot, Epoch)>,
) -> Result<Durable, RestoreError> {
    let before = log.meta(INCARNATION).map(|bytes| read_incarnation(&bytes)).transpose()?;
    let incarnation = Incarnation(before.map_or(1, |before| before.0 + 1));
    let raised = (INCARNATION, Some(records::incarnation(incarnation)));
    if before.is_none() {
        let durable = Durable::empty(disk, incarnation);
        let accepted = records::accepted(durable.accepted, &durable.roster);
        let meta = vec![
            raised,
            (PROMISED, Some(records::promised(durable.promised))),
            (ACCEPTED, Some(accepted)),
            (BASE, Some(records::base(&durable.base))),
            kind.rules_meta(),
        ];
        log.write(LogBatch { meta, ..LogBatch::default() })?;
        log.sync()?;
        return Ok(durable);
    }
    let durable = read_all(log, disk, incarnation, members, applied)?;
    log.write(LogBatch { meta: vec![raised, kind.rules_meta()], ..LogBatch::default() })?;
    log.sync()?;
    Ok(durable)
}

/// Loads the durable state of a member that has run before, without writing. Blocks.
pub(crate) fn read_all(
    log: &Log,
    disk: DiskId,
    incarnation: Incarnation,
    members: u16,
    applied: Option<(Slot, Epoch)>,
) -> Result<Durable, RestoreError> {
    let (accepted, roster) = read(log, ACCEPTED, records::read_accepted)?;
    let base: Base = read(log, BASE, records::read_base)?;
    let (applied, applied_epoch) = applied.unwrap_or((Slot(0), base.epoch));
    if applied < base.slot {
        return Err(RestoreError::StateBehindLog { applied: applied.0, base: base.slot.0 });
    }
    let promised = read(log, PROMISED, records::read_promised)?.max(accepted);
    let entries = read_entries(log, &base)?;
    let bound = log.meta(BOUND).map(|bytes| records::read_bound(&bytes)).transpose();
    let bound = bound.map_err(|error| RestoreError::Record { what: BOUND.into(), error })?;
    let durable = Durable {
        disk,
        bound,
        incarnation,
        promised,
        accepted,
        roster,
        base,
        entries,
        applied,
        applied_epoch,
    };
    durable.check_resizable(members)?;
    Ok(durable)
}

/// Applies the entries that the replica has seen committed, but lost from its state in a crash. Blocks.
pub(crate) fn replay_committed(
    replica: &Replica,
    log: &Log,
    durable: &mut Durable,
) -> Result<(), ReplicaError> {
    replica.trail().recall_commit(|key| log.meta(key));
    let Some(noted) = replica.trail().committed() else { return Ok(()) };
    // The log may end earlier. By the prefix property, any entry of that epoch up to that slot is committed too.
    let era = Era { number: noted.era, leader: noted.leader };
    let is_committed =
        |entry: &Entry| entry.sequence.slot.0 <= noted.index && lineage::era(entry.sequence.epoch) == era;
    let Some(last) = durable.entries.iter().rposition(is_committed) else { return Ok(()) };
    for entry in &durable.entries[..=last] {
        if entry.sequence.slot > durable.applied {
            replay(replica, entry)?;
            (durable.applied, durable.applied_epoch) = (entry.sequence.slot, entry.sequence.epoch);
        }
    }
    // The protocol may purge the log up to the slot that it starts from.
    replica.sync().map(drop)
}

pub(crate) fn replay(replica: &Replica, entry: &Entry) -> Result<(), ReplicaError> {
    let (sequence, commands) = (&entry.sequence, entry.bodies.iter().flat_map(|request| &request.commands));
    let commands: Vec<_> = commands.map(|command| (Timestamp(sequence.time_ms), command.clone())).collect();
    let entries = [(lineage::stored(replica.trail(), entry), Timestamp(sequence.time_ms))];
    replica.lock().apply(&entries, &commands, position::of(sequence.slot, sequence.epoch)).map(drop)
}

/// The member id under which the log lists this disk as a voter.
pub(crate) fn member_of_disk(durable: &Durable) -> Option<usize> {
    let mut voters: Vec<Option<DiskId>> = durable.base.members.seats.iter().map(|voter| voter.disk).collect();
    for change in durable.entries.iter().filter_map(|entry| entry.sequence.change) {
        let (member, disk) = match change {
            ListChange::Remove { member, .. } => (member, None),
            ListChange::Add { member, disk } => (member, Some(disk)),
        };
        let index = usize::from(member.0);
        voters.resize(voters.len().max(index + 1), None);
        voters[index] = disk;
    }
    voters.iter().position(|disk| *disk == Some(durable.disk))
}

fn read<T>(
    log: &Log,
    name: &'static str,
    parse: impl Fn(&[u8]) -> Result<T, BadRecord>,
) -> Result<T, RestoreError> {
    let bytes = log.meta(name).ok_or(RestoreError::Missing(name))?;
    parse(&bytes).map_err(|error| RestoreError::Record { what: name.into(), error })
}

fn read_incarnation(bytes: &[u8]) -> Result<Incarnation, RestoreError> {
    let bytes = bytes
        .try_into()
        .map_err(|_| RestoreError::Record { what: INCARNATION.into(), error: BadRecord::Empty })?;
    Ok(Incarnation(u64::from_be_bytes(bytes)))
}

fn read_entries(log: &Log, base: &Base) -> Result<Vec<Entry>, RestoreError> {
    let mut entries = Vec::new();
    let mut next = base.slot.0 + 1;
    loop {
        let read = log.read(next.., READ_BYTES)?;
        if read.is_empty() {
            return Ok(entries);
        }
        for (position, bytes) in read {
            let entry = records::read_entry(position, &bytes);
            let what = || format!("entry {position}");
            entries.push(entry.map_err(|error| RestoreError::Record { what: what(), error })?);
            next = position + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use agora_broadcast::{MemberId, Request, RequestId, Sequence};
    use agora_storage::{Directory, Identity};

    use super::*;

    fn applied(slot: u64) -> Option<(Slot, Epoch)> {
        Some((Slot(slot), Epoch { counter: 1, coordinator: MemberId(0) }))
    }

    fn log(root: &tempfile::TempDir) -> Log {
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "customer".into() };
        Directory::open(root.path(), &identity).unwrap().log()
    }

    fn entry(slot: u64) -> (u64, Vec<u8>) {
        let epoch = Epoch { counter: 1, coordinator: MemberId(0) };
        let id = RequestId { sender: MemberId(0), incarnation: Incarnation(1), local_seq: slot };
        let body = Arc::new(Request { id, commands: vec!["x".into()] });
        let sequence = Sequence { epoch, slot: Slot(slot), requests: vec![id], time_ms: slot, change: None };
        (slot, records::entry(&Entry { sequence, bodies: vec![body] }))
    }

    const DISK: DiskId = DiskId(1);
    const DISKS: [DiskId; 3] = [DISK, DiskId(2), DiskId(3)];

    /// The writes of a bootstrap.
    fn bootstrap_writes() -> LogBatch {
        let Durable { accepted, roster, base, .. } = Durable::founded(MemberId(0), &DISKS);
        let accepted = (ACCEPTED, Some(records::accepted(accepted, &roster)));
        LogBatch { meta: vec![accepted, (BASE, Some(records::base(&base)))], ..LogBatch::default() }
    }

    fn append(log: &Log, entries: impl Iterator<Item = u64>) {
        log.write(LogBatch { append: entries.map(entry).collect(), ..LogBatch::default() }).unwrap();
    }

    fn kind() -> MachineKind {
        MachineKind::of::<crate::support::Counters>()
    }

    #[test]
    fn the_first_start_is_empty_and_each_restart_increments_the_incarnation() {
        let root = tempfile::tempdir().unwrap();
        let log = log(&root);
        let first = restore(&log, kind(), DISK, 3, None).unwrap();
        assert_eq!(first, Durable::empty(DISK, Incarnation(1)));
        log.write(bootstrap_writes()).unwrap();
        append(&log, 1..=5);
        let second = restore(&log, kind(), DISK, 3, applied(2)).unwrap();
        assert_eq!((second.incarnation, second.applied), (Incarnation(2), Slot(2)));
        assert_eq!(second.entries.len(), 5);
        assert_eq!(restore(&log, kind(), DISK, 3, applied(2)).unwrap().incarnation, Incarnation(3));
    }

    #[test]
    fn a_start_applies_the_log_up_to_the_commit_that_the_wal_has_noted() {
        let root = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "customer".into() };
        let directory = Directory::open(root.path(), &identity).unwrap();
        let (log, replica) = (directory.log(), Replica::open(kind(), directory.state()).unwrap());
        restore(&log, kind(), DISK, 3, None).unwrap();
        log.write(bootstrap_writes()).unwrap();
        append(&log, 1..=5);
        let commit =
            prost::Message::encode_to_vec(&agora_proto::repair::EntryId { index: 3, era: 1, leader: 0 });
        log.write(LogBatch { meta: vec![("commit", Some(commit))], ..LogBatch::default() }).unwrap();
        let mut durable = restore(&log, kind(), DISK, 3, None).unwrap();
        replay_committed(&replica, &log, &mut durable).unwrap();
        lineage::note_start(replica.trail(), &durable);
        let position = replica.trail().position();
        assert_eq!((position.applied.map(|it| it.index), position.last_index()), (Some(3), 5));
    }

    #[test]
    fn an_incomplete_or_corrupt_log_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        let log = log(&root);
        restore(&log, kind(), DISK, 3, None).unwrap();
        log.write(bootstrap_writes()).unwrap();
        assert!(
            matches!(restore(&log, kind(), DISK, 2, None), Err(RestoreError::Broken(_))),
            "the roster has an unknown member"
        );
        append(&log, 1..=3);
        let sequenced = BTreeMap::from([((MemberId(0), Incarnation(1)), 2)]);
        let base = Base { slot: Slot(2), sequenced, ..Durable::founded(MemberId(0), &DISKS).base };
        let purge = LogBatch {
            meta: vec![(BASE, Some(records::base(&base)))],
            purge_upto: Some(2),
            ..LogBatch::default()
        };
        log.write(purge).unwrap();
        assert!(matches!(
            restore(&log, kind(), DISK, 3, applied(1)),
            Err(RestoreError::StateBehindLog { applied: 1, base: 2 })
        ));
        assert_eq!(restore(&log, kind(), DISK, 3, applied(2)).unwrap().entries.len(), 1);
        log.write(LogBatch { append: vec![(4, vec![1, 2, 3])], ..LogBatch::default() }).unwrap();
        assert!(matches!(restore(&log, kind(), DISK, 3, applied(2)), Err(RestoreError::Record { .. })));
        log.write(LogBatch { meta: vec![(ACCEPTED, None)], ..LogBatch::default() }).unwrap();
        assert!(matches!(restore(&log, kind(), DISK, 3, applied(2)), Err(RestoreError::Missing(ACCEPTED))));
    }
}
