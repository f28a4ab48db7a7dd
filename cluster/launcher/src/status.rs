//! Cluster status from the launcher's process table and from probes.

use std::sync::Arc;

use agora_admin::{Checksums, ClusterStatus, Condition, ProcessStatus};
use futures::future::join_all;

use crate::cluster::Cluster;
use crate::process::{Exit, Life, Place, Process, Spec, Wanted};

impl Cluster {
    /// Probes all processes.
    pub async fn status(&self, checksums: Checksums) -> ClusterStatus {
        let (processes, reported_moves) = (self.processes(), self.inner.reported_moves.lock().clone());
        let status = self.probe_only(&processes, checksums).await;
        let found_new_addresses = *self.inner.reported_moves.lock() != reported_moves;
        if found_new_addresses { self.probe_only(&processes, checksums).await } else { status }
    }

    /// Probes only the groups' members, which causes no quorum reads.
    pub async fn status_of_groups(&self) -> ClusterStatus {
        let mut nodes = self.processes();
        nodes.retain(|process| process.spec.role.is_group());
        self.probe_only(&nodes, Checksums::Skip).await
    }

    async fn probe_only(&self, processes: &[Arc<Process>], checksums: Checksums) -> ClusterStatus {
        let processes = join_all(processes.iter().map(|process| self.status_of(process, checksums))).await;
        let config = self.config();
        ClusterStatus { cluster: config.cluster.clone(), data: config.data.clone(), processes }
    }

    async fn status_of(&self, process: &Process, checksums: Checksums) -> ProcessStatus {
        let Spec { name, role, address, .. } = &process.spec;
        let life = match process.life() {
            // Someone else has sent it SIGSTOP.
            Life::Up { pid } if process.is_frozen() => Life::Paused { pid },
            life => life,
        };
        // A running local process is reported even if its node has moved away.
        let moved_to = self.moved_to(name).filter(|_| life.pid().is_none());
        let mut status = ProcessStatus::new(name, *role, moved_to.as_ref().unwrap_or(address).clone());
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
                // A server that fails says why in its last line.
                let failed = wanted == Wanted::No && how == Exit::Code(1);
                let tail = if failed { process.log_tail() } else { String::new() };
                let cause =
                    tail.lines().last().map(|line| format!(", after: {}", line.trim())).unwrap_or_default();
                status.not_ready_because = Some(format!("exited: {how}{cause}"));
                status.died = (wanted == Wanted::No).then(|| how.to_string());
            }
            Life::Paused { .. } => status.not_ready_because = Some("paused".into()),
            _ if status.condition == Condition::Dead => {}
            _ => match self.inner.prober.fill(&mut status, checksums).await {
                Ok(moved) => self.record_moves(&moved),
                Err(why) => status.not_ready_because = Some(why),
            },
        }
        status
    }
}
