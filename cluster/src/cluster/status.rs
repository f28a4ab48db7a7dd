//! What is known of each process of a running cluster.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use agora_process::Role;
use futures::future::join_all;

use super::Cluster;
use crate::prober::Checksums;
use crate::process::{Life, Place, Process, Spec, Wanted};
use crate::status::{ClusterStatus, Condition, ProcessStatus};

impl Cluster {
    /// What is known of each process now.
    pub async fn status(&self, checksums: Checksums) -> ClusterStatus {
        let (file, processes) = (self.file(), self.processes());
        let heard = self.inner.heard.lock().clone();
        let mut told = self.statuses_of(&processes, checksums).await;
        if *self.inner.heard.lock() != heard {
            // Some of them are elsewhere, as was only heard now.
            told = self.statuses_of(&processes, checksums).await;
        }
        ClusterStatus { cluster: file.cluster.clone(), data: file.data.clone(), processes: told }
    }

    /// The same for the database nodes alone, which costs the cluster no reads.
    pub(crate) async fn status_of_databases(&self) -> ClusterStatus {
        let (file, mut nodes) = (self.file(), self.processes());
        nodes.retain(|process| matches!(process.spec.role, Role::Customer | Role::Product));
        let processes = self.statuses_of(&nodes, Checksums::Skip).await;
        ClusterStatus { cluster: file.cluster.clone(), data: file.data.clone(), processes }
    }

    async fn statuses_of(&self, processes: &[Arc<Process>], checksums: Checksums) -> Vec<ProcessStatus> {
        join_all(processes.iter().map(|process| self.status_of(process, checksums))).await
    }

    async fn status_of(&self, process: &Process, checksums: Checksums) -> ProcessStatus {
        let Spec { name, role, address, .. } = &process.spec;
        let life = process.life();
        // What runs here is told of, even if it is only what was left of it.
        let moved_to = self.moved_to(name).filter(|_| life.pid().is_none());
        let mut status = ProcessStatus::new(name, *role, moved_to.unwrap_or(*address));
        status.pid = life.pid();
        status.set_condition(match life {
            Life::Up { .. } => Condition::Up,
            Life::Paused { .. } => Condition::Paused,
            Life::NotStarted | Life::Down { .. } if moved_to.is_some() => Condition::Elsewhere,
            Life::NotStarted if process.spec.place == Place::Elsewhere => Condition::Elsewhere,
            Life::NotStarted | Life::Down { .. } => Condition::Dead,
        });
        match life {
            Life::Down { how, wanted } if moved_to.is_none() => {
                status.not_ready_because = Some(format!("exited: {how}"));
                status.died = (wanted == Wanted::No).then(|| how.to_string());
            }
            Life::Paused { .. } => status.not_ready_because = Some("paused".into()),
            _ if status.condition != Condition::Dead => self.ask(&mut status, checksums).await,
            _ => {}
        }
        status
    }

    async fn ask(&self, status: &mut ProcessStatus, checksums: Checksums) {
        let heard = self.inner.prober.ask(status, checksums).await;
        if status.role == Role::Financial {
            let ledger = self.file().data_of(&status.name);
            status.disk_bytes = ledger.is_dir().then(|| bytes_in(&ledger));
        }
        match heard {
            Ok(moved) => self.hear(&moved),
            Err(why) => status.not_ready_because = Some(why),
        }
    }
}

/// What the files of a directory take on disk.
fn bytes_in(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(about) if about.is_dir() => bytes_in(&entry.path()),
        Ok(about) => about.blocks() * 512,
        // It is gone meanwhile.
        Err(_) => 0,
    });
    bytes.sum()
}
