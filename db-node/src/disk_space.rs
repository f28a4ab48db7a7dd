//! Watches a node's free space, and derives from it the deduplication budget that the node reports, how much log it
//! keeps for absent members, and whether it could receive a snapshot.
//!
//! Below a reserve the budget is 0. Once that is so for a majority, the group refuses new work.

use std::path::{Path, PathBuf};
use std::time::Duration;

use agora_group::{GroupHandle, needed_bytes};
use agora_proto::alarm::Kind;
use agora_runtime::Admission;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(1);
/// For the WAL, compactions, logins and running sagas. At most a fifth of the disk.
const RESERVE_BYTES: u64 = 1 << 30;

#[derive(Clone, Copy, Debug)]
struct Space {
    free: u64,
    reserve: u64,
}

impl Space {
    fn of(directory: &Path) -> Option<Space> {
        let (free, size) = agora_storage::disk_space(directory).ok()?;
        Some(Space { free, reserve: RESERVE_BYTES.min(size / 5) })
    }

    /// Keys may grow by half of the free space, so that no one user can fill the disk, or the budget. Each new value
    /// costs a log entry, so small changes are ignored.
    fn budget(self, previous: u64, used: u64, limit: u64) -> u64 {
        let needed = if previous == 0 { self.reserve + self.reserve / 4 } else { self.reserve };
        if self.free < needed {
            return 0;
        }
        let headroom = (self.free - self.reserve) / 2;
        let budget = used.saturating_add(headroom).clamp(1, limit);
        if budget < limit && budget.abs_diff(previous) <= headroom / 8 { previous } else { budget }
    }

    /// The log is worth keeping while it is smaller than a snapshot, whose size is 0 until it is measured. It is given up
    /// well before it would make the group refuse work.
    fn log_budget(self, snapshot_bytes: u64) -> u64 {
        match snapshot_bytes {
            _ if self.free < self.reserve + self.reserve / 2 => 0,
            0 => u64::MAX,
            bytes => bytes,
        }
    }

    fn warning(self) -> Option<String> {
        let (free, reserve) = (self.free >> 20, self.reserve >> 20);
        (self.free < 2 * self.reserve).then(|| {
            format!("its disk has {free} MiB free; below {reserve} MiB on a majority, the database refuses new work")
        })
    }
}

/// What to tell an operator, if the disk is getting full. Blocks.
pub(crate) fn warning(directory: &Path) -> Option<String> {
    Space::of(directory)?.warning()
}

/// The limit of the budget: the setting, unless that has its default, which is meant for RAM.
pub(crate) fn budget_limit(admission: &Admission) -> u64 {
    let is_default = admission.dedup_mebibytes == Admission::default().dedup_mebibytes;
    if is_default { u64::MAX } else { u64::from(admission.dedup_mebibytes) << 20 }
}

/// Keeps `budget` current until its receiver is dropped.
pub(crate) async fn watch(directory: PathBuf, group: GroupHandle, limit: u64, budget: watch::Sender<u64>) {
    let (mut was_low, mut was_refusing) = (false, false);
    while !budget.is_closed() {
        let path = directory.clone();
        let space = tokio::task::spawn_blocking(move || Space::of(&path)).await.ok().flatten();
        if let Some((space, system)) = space.zip(group.system()) {
            budget.send_modify(|budget| *budget = space.budget(*budget, system.dedup_bytes, limit));
            let (warning, is_refusing) = (space.warning(), system.cluster.is_disk_full());
            if let Some(warning) = warning.as_ref().filter(|_| !was_low) {
                tracing::warn!(warning, "this node is running out of disk space");
            }
            match (was_refusing, is_refusing) {
                (false, true) => tracing::error!("a majority's disks are nearly full: refusing new work"),
                (true, false) => tracing::info!("the disks have room again: accepting new work"),
                _ => {}
            }
            (was_low, was_refusing) = (warning.is_some(), is_refusing);
            metrics::gauge!("agora_refusing_new_work").set(f64::from(u8::from(is_refusing)));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Keeps the log's budget, which is at most `limit`, and the alarm `NoRoom` current until the member stops.
pub(crate) async fn watch_room_to_catch_up(directory: PathBuf, group: GroupHandle, limit: u64) {
    group.retention().set_budget(limit);
    while !group.is_stopped() {
        let (path, stores) = (directory.clone(), group.stores());
        let measure = move || {
            let fits = |bytes| lack_of_room(&path, bytes).is_none();
            let bytes = stores.map_or(0, |stores| stores.snapshot_bytes(&fits));
            Some((Space::of(&path)?, bytes, lack_of_room(&path, bytes)))
        };
        if let Ok(Some((space, bytes, lack))) = tokio::task::spawn_blocking(measure).await {
            group.retention().set_snapshot_bytes(bytes);
            group.retention().set_budget(space.log_budget(bytes).min(limit));
            // A snapshot that is arriving uses the very space that was kept for it.
            if group.snapshot_progress().is_none() {
                group.alarms().set(Kind::NoRoom, lack.filter(|_| group.members().members.len() > 1));
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The cause and the remedy, if the node would refuse a snapshot of this size. Blocks.
fn lack_of_room(directory: &Path, snapshot_bytes: u64) -> Option<String> {
    let lack = agora_storage::make_sure_of_room(needed_bytes(snapshot_bytes), directory).err()?;
    (lack.kind() == std::io::ErrorKind::StorageFull).then(|| {
        format!(
            "its disk has no room to receive a snapshot, so it could not catch up after a long absence: {lack}. \
             Free space or enlarge the disk"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_follows_the_free_space_with_hysteresis() {
        let mut budget = 1;
        let budgets = [9000, 8500, 5000, 1000, 999, 1249, 1250].map(|free| {
            budget = Space { free, reserve: 1000 }.budget(budget, 200, u64::MAX);
            budget
        });
        assert_eq!(budgets, [4200, 4200, 2200, 200, 0, 0, 325]);
        assert_eq!(Space { free: 9000, reserve: 1000 }.budget(95, 0, 100), 100);
    }

    #[test]
    fn the_log_is_kept_up_to_the_size_of_a_snapshot_unless_space_is_short() {
        assert_eq!([1500, 1499].map(|free| Space { free, reserve: 1000 }.log_budget(70)), [70, 0]);
    }
}
