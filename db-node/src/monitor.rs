//! Samples the group's status into metrics. Changes within one interval count as one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use agora_group::{GroupHandle, Protocol};
use agora_storage::Directory;
use metrics::{counter, gauge};
use tokio::time::sleep;

const STATUS_INTERVAL: Duration = Duration::from_millis(250);
const DISK_INTERVAL: Duration = Duration::from_secs(5);

/// The size of a data directory when it was last measured. Measuring takes locks that a hung fsync can hold, and a node
/// must answer `status` especially then. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct DiskSize {
    directory: Option<Directory>,
    bytes: Arc<AtomicU64>,
}

impl DiskSize {
    pub(crate) async fn of(directory: Directory) -> DiskSize {
        let size = DiskSize { directory: Some(directory), bytes: Arc::default() };
        size.measure().await;
        size
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    async fn measure(&self) {
        let Some(directory) = self.directory.clone() else { return };
        if let Ok(Ok(bytes)) = tokio::task::spawn_blocking(move || directory.disk_bytes()).await {
            self.bytes.store(bytes, Ordering::Relaxed);
        }
    }
}

pub(crate) async fn run(group: GroupHandle, size: DiskSize) {
    for direction in ["sent", "received"] {
        counter!("agora_snapshots_total", "direction" => direction).increment(0);
    }
    tokio::join!(sample_status(&group), sample_disk(&size));
}

async fn sample_status(group: &GroupHandle) {
    let (mut last_round, mut last_leader) = (None, None);
    loop {
        let status = group.status();
        group.alarms().export();
        set("agora_ready", status.not_ready_because.is_none().into());
        set("agora_applied_position", status.applied);
        set("agora_committed_position", status.committed);
        set("agora_apply_lag_entries", status.committed.saturating_sub(status.applied));
        match status.protocol {
            Some(Protocol::Raft { term, leader, role, voters, .. }) => {
                set("agora_term", term);
                set("agora_has_leader", leader.is_some().into());
                set("agora_is_leader", (role == "leader").into());
                set("agora_voters", voters.len() as u64);
                count_change("agora_term_changes_total", &mut last_round, Some(term));
                count_change("agora_leader_changes_total", &mut last_leader, leader);
            }
            Some(Protocol::Broadcast { epoch: (epoch, _), roster, seats, .. }) => {
                set("agora_epoch", epoch);
                set("agora_roster_members", roster.len() as u64);
                set("agora_voters", seats.len() as u64);
                count_change("agora_epoch_changes_total", &mut last_round, Some(epoch));
            }
            None => {}
        }
        if let Some(system) = group.system() {
            set("agora_dedup_bytes", system.dedup_bytes);
            set("agora_dedup_budget_bytes", system.cluster.dedup_budget_bytes);
            set("agora_client_sessions", system.client_sessions);
            set("agora_cluster_version", system.cluster.version.into());
        }
        sleep(STATUS_INTERVAL).await;
    }
}

async fn sample_disk(size: &DiskSize) {
    loop {
        set("agora_disk_bytes", size.bytes());
        sleep(DISK_INTERVAL).await;
        size.measure().await;
    }
}

fn set(name: &'static str, value: u64) {
    gauge!(name).set(value as f64);
}

fn count_change<T: Copy + PartialEq>(name: &'static str, last: &mut Option<T>, now: Option<T>) {
    counter!(name).increment(last.zip(now).is_some_and(|(last, now)| last != now).into());
    *last = now.or(*last);
}
