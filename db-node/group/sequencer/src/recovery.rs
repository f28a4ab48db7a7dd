//! Bootstraps a broadcast group from a surviving member or a backup. See [`agora_group_replica::recovery`].

use agora_broadcast::{Base, Config, DiskId, Durable, Entry, Epoch, Incarnation, MemberList, Slot};
use agora_group_replica::machine::MachineKind;
use agora_group_replica::recovery::{RecoveryError, Seed, open_copy, survivors_position};
use agora_machine::Timestamp;
use agora_proto::repair::Position;
use agora_storage::{Directory, LogBatch};

use crate::persist::{ACCEPTED, BASE, INCARNATION, PROMISED};
use crate::start::{StartError, member_ids};
use crate::{lineage, position, records, restore};

/// Bootstraps a group from a survivor's data, and returns that data's position. `members` are
/// empty data directories, and `ids` their ascending member ids. Blocks.
///
/// # Errors
/// The survivor's data is unusable, the ids are invalid, or a disk fails. The new directories must then be discarded.
pub fn recover(
    kind: MachineKind,
    survivor: &Directory,
    ids: &[usize],
    members: &[Directory],
) -> Result<Position, RecoveryError> {
    let nothing = || RecoveryError::Nothing(survivor.path().to_owned());
    let first = members.first().ok_or_else(nothing)?;
    let (log, disk) = (survivor.log(), DiskId(survivor.disk().as_u128()));
    if log.meta(INCARNATION).is_none() {
        return Err(nothing());
    }
    let applied = survivor.state().position().as_deref().and_then(position::read);
    let mut durable = restore::read_all(&log, disk, Incarnation(0), Config::MOST_MEMBERS, applied)
        .map_err(|error| RecoveryError::Protocol(error.into()))?;
    // A learner that crashed right after installing a snapshot has a state, but no epoch yet.
    if durable.accepted.counter == 0 && durable.applied == Slot(0) {
        return Err(nothing());
    }
    let replica = open_copy(kind, survivor, first)?;
    lineage::locate(replica.trail(), durable.applied, durable.applied_epoch);
    restore::replay_committed(&replica, &log, &mut durable)?;
    let committed = replica.trail().position().applied;
    let (mut slot, mut time_ms) = (durable.base.slot, durable.base.time_ms);
    // After such a crash, the log may also diverge from the state.
    let disagrees = |entry: &Entry| {
        entry.sequence.slot == durable.applied && entry.sequence.epoch != durable.applied_epoch
    };
    let entries = if durable.entries.iter().any(disagrees) { &[] } else { &durable.entries[..] };
    for entry in entries {
        (slot, time_ms) = (entry.sequence.slot, entry.sequence.time_ms);
        if slot > durable.applied {
            restore::replay(&replica, entry)?;
        }
    }
    let known = survivors_position(&replica, committed, lineage::era(durable.accepted));
    let seed = Seed::recovered(replica, slot.max(durable.applied).0, Timestamp(time_ms))?;
    bootstrap(&seed, ids, members)?;
    Ok(known)
}

/// Bootstraps a group from `seed`. `members` are empty data directories, and `ids` their ascending member ids. Blocks.
///
/// # Errors
/// The ids are invalid, or a disk fails. The directories must then be discarded.
pub fn bootstrap(seed: &Seed, ids: &[usize], members: &[Directory]) -> Result<(), RecoveryError> {
    let ids = member_ids(ids)
        .filter(|ids| ids.len() == members.len())
        .ok_or_else(|| RecoveryError::Log(StartError::Members.to_string()))?;
    let (slot, time_ms) = (Slot(seed.index), seed.time.0);
    let disks: Vec<DiskId> = members.iter().map(|member| DiskId(member.disk().as_u128())).collect();
    let group = disks.first().copied().unwrap_or_default();
    let list = MemberList::of_voters(group, ids.iter().copied().zip(disks.iter().copied()));
    for ((id, disk), member) in ids.into_iter().zip(disks).zip(members) {
        seed.install(member, id.0.into(), &position::of(slot, Epoch::BOOTSTRAP))?;
        let initial = Durable::of_list(disk, list.clone());
        let base = Base { slot, time_ms, ..initial.base };
        let meta = vec![
            (INCARNATION, Some(records::incarnation(initial.incarnation))),
            (PROMISED, Some(records::promised(initial.promised))),
            (ACCEPTED, Some(records::accepted(initial.accepted, &initial.roster))),
            (BASE, Some(records::base(&base))),
        ];
        member.log().write(LogBatch { meta, purge_upto: Some(slot.0), ..LogBatch::default() })?;
        member.log().sync()?;
    }
    Ok(())
}
