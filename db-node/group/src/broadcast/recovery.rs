//! Founds the group anew from what one member has. See [`crate::recovery`].

use agora_broadcast::{Base, DiskId, Durable, Entry, Epoch, Incarnation, MemberId, Slot};
use agora_machine::Timestamp;
use agora_storage::{Directory, LogBatch};

use super::persist::{ACCEPTED, BASE, INCARNATION, PROMISED};
use super::{position, records, restore};
use crate::recovery::{RecoveryError, Seed, copied};
use crate::{MachineKind, Unapplied, rules};

/// Fills the empty data directories of all members, in their order, with what is left of a group of as many members; tells the slot
/// that they stand at. Blocks.
///
/// # Errors
/// The data that are left can't be used, or a disk fails. The directories are of no use then.
pub fn recover(kind: MachineKind, left: &Directory, members: &[Directory]) -> Result<u64, RecoveryError> {
    let nothing = || RecoveryError::Nothing(left.path().to_owned());
    let (first, count) = (members.first().ok_or_else(nothing)?, u16::try_from(members.len()));
    let (log, disk) = (left.log(), DiskId(left.disk().as_u128()));
    if log.meta(INCARNATION).is_none() {
        return Err(nothing());
    }
    let applied = left.state().position().as_deref().and_then(position::read);
    let found = restore::read_all(&log, disk, Incarnation(0), count.map_err(|_| nothing())?, applied)?;
    // A new member that died when it had just installed a snapshot belongs to no epoch yet.
    if found.accepted.counter == 0 && found.applied == Slot(0) {
        return Err(nothing());
    }
    let replica = copied(kind, left, first)?;
    let (mut slot, mut time_ms) = (found.base.slot, found.base.time_ms);
    // If the state came with a snapshot just before the end, the log may be another one than led to it.
    let disagrees =
        |entry: &Entry| entry.sequence.slot == found.applied && entry.sequence.epoch != found.applied_epoch;
    let entries = if found.entries.iter().any(disagrees) { &[] } else { &found.entries[..] };
    let is_unapplied = |entry: &Entry| entry.sequence.slot > found.applied && !entry.bodies.is_empty();
    if rules::differ(kind.rules, &log) && entries.iter().any(is_unapplied) {
        return Err(Unapplied { directory: left.path().display().to_string() }.into());
    }
    for entry in entries {
        (slot, time_ms) = (entry.sequence.slot, entry.sequence.time_ms);
        if slot > found.applied {
            let commands = entry.bodies.iter().flat_map(|request| &request.commands);
            let commands: Vec<_> = commands.map(|command| (Timestamp(time_ms), command.clone())).collect();
            replica.apply(&commands, position::of(slot, entry.sequence.epoch))?;
        }
    }
    let seed = Seed::recovered(replica, slot.max(found.applied).0, Timestamp(time_ms))?;
    bootstrap(&seed, members)?;
    Ok(seed.index)
}

/// Makes the new data directories of all members, in their order, a group that starts with `seed`. Blocks.
///
/// # Errors
/// A disk fails. The directories are of no use then.
pub fn bootstrap(seed: &Seed, members: &[Directory]) -> Result<(), RecoveryError> {
    let (slot, time_ms) = (Slot(seed.index), seed.time.0);
    let disks: Vec<DiskId> = members.iter().map(|member| DiskId(member.disk().as_u128())).collect();
    for (me, member) in (0..).map(MemberId).zip(members) {
        seed.install(member, &position::of(slot, Epoch::FOUNDING))?;
        let founded = Durable::founded(me, &disks);
        let base = Base { slot, time_ms, ..founded.base };
        let meta = vec![
            (INCARNATION, Some(records::incarnation(founded.incarnation))),
            (PROMISED, Some(records::promised(founded.promised))),
            (ACCEPTED, Some(records::accepted(founded.accepted, &founded.roster))),
            (BASE, Some(records::base(&base))),
        ];
        member.log().write(LogBatch { meta, purge_upto: Some(slot.0), ..LogBatch::default() })?;
        member.log().sync()?;
    }
    Ok(())
}
