//! What the launcher says about its groups while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use agora_admin::{Checkup, ClusterStatus, group_remarks, lost_quorum, out, tier_name, too_few_answer};
use agora_launcher::Cluster;
use agora_runtime::Role;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
enum GroupState {
    /// With its leader or its roster.
    Serving(String),
    /// A majority runs, but has not answered.
    Slow,
    /// With the remedy.
    QuorumLost(String),
}

/// Prints an event on standard error, with the time.
pub fn print_event(event: &str) {
    out::note(&format!("{} {event}", humantime::format_rfc3339_seconds(SystemTime::now())));
}

/// Prints alarms, the leader and epoch changes since this status, and quorums lost and regained. Never returns.
pub async fn print_events(cluster: &Cluster, mut status: ClusterStatus) {
    let (mut last, mut printed) = (BTreeMap::new(), BTreeSet::new());
    loop {
        printed.retain(|(name, _)| status.processes.iter().any(|node| node.name == *name && !node.ready));
        let alarms =
            status.processes.iter().flat_map(|node| node.alarms.iter().map(move |it| (&node.name, it)));
        let new = alarms.filter(|(name, alarm)| printed.insert(((*name).clone(), alarm.kind.clone())));
        group_remarks(new.map(|(name, alarm)| (name.as_str(), alarm.detail.clone())))
            .iter()
            .for_each(|it| print_event(it));
        for role in Role::GROUPS {
            let Some(now) = group_state(cluster, &status, role).await else { continue };
            if let Some(event) = change(role, last.insert(role, now.clone()), now) {
                print_event(&event);
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        status = cluster.status_of_groups().await;
    }
}

fn change(role: Role, before: Option<GroupState>, now: GroupState) -> Option<String> {
    let tier = tier_name(role);
    match (before, now) {
        (Some(before), now) if before == now => None,
        (None, GroupState::Serving(_)) => None,
        (Some(GroupState::QuorumLost(_)), GroupState::Serving(state)) => {
            Some(format!("{tier}: quorum regained; {state}"))
        }
        (Some(_), GroupState::Serving(state)) => Some(format!("{tier}: {state}")),
        (_, GroupState::Slow) => Some(format!("{tier}: its nodes run, but are slow to answer")),
        (_, GroupState::QuorumLost(remedy)) => Some(remedy),
    }
}

/// `None` during an election, or while the nodes start.
async fn group_state(cluster: &Cluster, status: &ClusterStatus, role: Role) -> Option<GroupState> {
    if too_few_answer(status, role) || lost_quorum(status, &Checkup::default(), role).is_some() {
        // A node that runs counts as down if TLS keeps it from answering.
        let checkup = Checkup::of_refusals(&cluster.config(), status).await;
        let slow = status.of_role(role).any(|node| node.is_slow()).then_some(GroupState::Slow);
        return lost_quorum(status, &checkup, role).map(GroupState::QuorumLost).or(slow);
    }
    let node = status.of_role(role).filter(|node| node.ready).max_by_key(|node| node.epoch_or_term())?;
    Some(GroupState::Serving(match &node.roster {
        Some(roster) => format!("epoch {}, roster {}", node.epoch?, roster.join(", ")),
        // A ledger of one reports no term.
        None if node.term.is_none() => format!("{} is ready", node.name),
        None => format!("{} is the leader in term {}", node.leader.as_ref()?, node.term?),
    }))
}
