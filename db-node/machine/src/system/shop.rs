//! A group's record of its shop, and the log entries that change it.
//!
//! Records of one shop merge like counters: for each store the later holder wins, in any order and any number of
//! times. So a stale or repeated proposal does no harm, and the members need no leader to keep the record.

use agora_proto::message;
use agora_proto::shop::change::Kind;
use agora_proto::shop::{Change, Holder, Record, State, Store};
use bytes::Bytes;
use prost::Message;

/// Starts the entry. As with a control entry, `check` refuses it from clients.
const PREFIX: &[u8] = b"\0shop";

/// The log entry for a change.
pub fn shop_command(change: &Change) -> Bytes {
    [PREFIX, &change.encode_to_vec()].concat().into()
}

pub(super) fn parse(command: &[u8]) -> Option<Change> {
    Change::decode(command.strip_prefix(PREFIX)?).ok()
}

/// Adds what `other` knows to `record`, unless it is of another shop.
pub fn merge_records(record: &mut Record, other: &Record) {
    let age = |holder: &Holder| (holder.generation, holder.group, holder.progress);
    for store in Store::ALL {
        if let Some(holder) = other.holder(store)
            && other.id == record.id
            && record.holder(store).is_none_or(|known| age(known) < age(holder))
        {
            record.set_holder(store, holder.clone());
        }
    }
}

/// Applies a change to the row of a group with this id floor.
pub fn change_shop(state: &mut State, id_floor: &mut u64, change: &Change) {
    match (change.kind(), &change.record) {
        (kind @ (Kind::Merge | Kind::Advance), Some(news)) => {
            let own_progress = |record: &Record| {
                let holder = record.holder(change.store());
                holder
                    .filter(|it| (it.group, it.generation) == (change.group, *id_floor))
                    .map(|it| it.progress)
            };
            let before = state.record.as_ref().and_then(own_progress);
            let record = state.record.get_or_insert_with(|| news.clone());
            merge_records(record, news);
            // What the group has taken before it became the holder counts as new.
            state.has_new_writes |= before.is_none();
            match (own_progress(record).unwrap_or(0) > before.unwrap_or(0), kind) {
                (true, Kind::Advance) => state.has_new_writes = false,
                // Another store learns of progress only after this log has committed it. So the log is not the same.
                (true, _) => state.is_outdated = true,
                (false, _) => {}
            }
        }
        (Kind::Suspend, _) => state.is_outdated = true,
        (Kind::Recover, Some(record)) => {
            if let Some(holder) = record.holder(change.store()).filter(|it| it.generation > *id_floor) {
                *id_floor = holder.generation;
                *state = message!(State { record: Some(record.clone()), has_new_writes: true });
            }
        }
        (Kind::Restore, record) => *state = message!(State { record: record.clone() }),
        _ => {}
    }
}
