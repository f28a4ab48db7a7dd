//! What `up` prints while it runs: leader and epoch changes, and quorums lost and regained.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use agora_admin::{Checkup, ClusterStatus, lost_quorum, out, tier_name};
use agora_launcher::Cluster;
use agora_process::Role;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Prints an event on standard error, with the time.
pub(super) fn print(event: &str) {
    out::note(&format!("{} {event}", humantime::format_rfc3339_seconds(SystemTime::now())));
}

/// Prints changes since this status, forever.
pub(super) async fn follow(cluster: &Cluster, mut status: ClusterStatus) {
    let mut last = BTreeMap::new();
    loop {
        for role in Role::GROUPS {
            let tier = tier_name(role);
            let Some(now) = state(cluster, &status, role).await else { continue };
            match (last.insert(role, now.clone()), &now) {
                (Some(before), _) if before == now => {}
                (None, Ok(_)) => {}
                (Some(Err(_)), Ok(state)) => print(&format!("{tier}: quorum regained; {state}")),
                (Some(Ok(_)), Ok(state)) => print(&format!("{tier}: {state}")),
                (_, Err(lost)) => print(lost),
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        status = cluster.status_of_databases().await;
    }
}

/// The group's leader or roster, or `Err` without a quorum. `None` during an election.
async fn state(cluster: &Cluster, status: &ClusterStatus, role: Role) -> Option<Result<String, String>> {
    if lost_quorum(status, &Checkup::default(), role).is_some() {
        // The remedy depends on whether TLS is the cause.
        return lost_quorum(status, &Checkup::tls_only(&cluster.file(), status).await, role).map(Err);
    }
    let ready = status.processes.iter().filter(|node| node.role == role && node.ready);
    let node = ready.max_by_key(|node| node.epoch_or_term())?;
    Some(Ok(match &node.roster {
        Some(roster) => format!("epoch {}, roster {}", node.epoch?, roster.join(", ")),
        None => format!("{} is the leader in term {}", node.leader.as_ref()?, node.term?),
    }))
}
