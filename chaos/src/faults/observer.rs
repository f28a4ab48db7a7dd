//! Polls for leader and epoch changes.

use std::sync::Arc;
use std::time::Duration;

use agora_cluster::Checksums;
use agora_process::Role;
use tokio_util::sync::CancellationToken;

use super::timeline::{Happening, Timeline};
use crate::subject::Subject;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Adds leader and epoch changes to the timeline, until `stop`.
pub async fn observe(cluster: Subject, timeline: Arc<Timeline>, stop: CancellationToken) {
    let (mut term, mut epoch) = (None, None);
    while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        let Some(status) = stop.run_until_cancelled(cluster.status(Checksums::Skip)).await else { return };
        let Ok(status) = status else { continue };
        let leads = status.of_role(Role::Product).filter_map(|p| Some((p.term?, p.leader.clone()?))).max();
        let coordinates =
            status.processes.iter().filter_map(|p| Some((p.epoch?, p.epoch_coordinator.clone()?))).max();
        for (group, now, before) in
            [("product term", leads, &mut term), ("customer epoch", coordinates, &mut epoch)]
        {
            if now > *before
                && let Some((term, process)) = now.clone()
            {
                timeline.add(Happening::Leads { group, process, term });
                *before = now;
            }
        }
    }
}
