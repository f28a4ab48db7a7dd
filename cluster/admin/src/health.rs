//! Derives the cluster's health, and remedies, from its status.

use agora_process::Role;
use serde::Serialize;

use crate::checkup::Checkup;
use crate::status::{ClusterStatus, Condition, ProcessStatus};

/// The severity. Its value is the exit status of `health`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Level {
    /// All processes are ready.
    Healthy = 0,
    /// The cluster serves despite problems.
    Degraded = 1,
    /// A database or a whole tier is down.
    Unavailable = 2,
}

/// The result of a health check.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Health {
    /// The severity of the worst problem.
    #[serde(rename = "health")]
    pub level: Level,
    /// Causes only, the worst first.
    pub problems: Vec<String>,
    /// Issues that need attention soon, but do not affect the level.
    pub warnings: Vec<String>,
}

impl Health {
    /// Evaluates a status and its active checks.
    #[doc(hidden)]
    pub fn evaluate(status: &ClusterStatus, checkup: &Checkup) -> Self {
        let stalls = Role::GROUPS.map(|role| stall(status, checkup, role));
        let databases = Role::GROUPS.map(|role| database(status, checkup, role));
        let tiers = [Role::Seller, Role::Buyer].map(|role| tier(status, checkup, role));
        let mut found: Vec<_> = stalls.into_iter().chain(databases).chain(tiers).flatten().collect();
        found.extend(checkup.problems().into_iter().map(|problem| (Level::Degraded, problem)));
        found.sort_by_key(|(level, _)| std::cmp::Reverse(*level));
        let level = found.first().map_or(Level::Healthy, |(level, _)| *level);
        Health {
            level,
            problems: found.into_iter().map(|(_, problem)| problem).collect(),
            warnings: checkup.warnings(),
        }
    }

    /// The health when no status is available. `Degraded` would claim that the cluster serves.
    pub fn unknown(error: anyhow::Error) -> Self {
        Health { level: Level::Unavailable, problems: vec![format!("{error:#}")], warnings: Vec::new() }
    }

    /// The verdict, problems and warnings as text.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let verdict = match self.level {
            Level::Healthy => "healthy: all processes are ready",
            Level::Degraded => "DEGRADED, but serving",
            Level::Unavailable => "UNAVAILABLE",
        };
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}"));
        std::iter::once(verdict.to_owned()).chain(self.problems.clone()).chain(warnings)
    }
}

/// Why a database can't serve, if too few of its voters answer. A voter that the file does not list counts as up.
pub fn lost_quorum(status: &ClusterStatus, checkup: &Checkup, role: Role) -> Option<String> {
    let voters = status.voters(role);
    let votes = |node: &&ProcessStatus| voters.is_none_or(|voters| voters.contains(&node.name));
    let all = status.group_size(role);
    let down: Vec<_> =
        status.of_role(role).filter(votes).filter(|node| node.applied.is_none() && !node.ready).collect();
    let (up, needed) = (all.saturating_sub(down.len()), all / 2 + 1);
    // A lone financial service is simply up or down.
    (up < needed && all > usize::from(role == Role::Financial)).then(|| {
        let verb = if down.iter().any(|node| checkup.fails_tls(node)) {
            "TLS fails, so check your certificate and those of"
        } else if down.iter().any(|node| node.condition == Condition::Paused) {
            "resume or restart"
        } else {
            "restart"
        };
        let (more, names) = (needed - up, names(&down));
        format!(
            "{}: quorum lost, {up} of {all} nodes answer and it needs {needed}; \
             {verb} at least {more} of {names}",
            tier_name(role)
        )
    })
}

/// Whether a frontend runs, and is not ready only because a database is not.
pub fn waits_for_database(status: &ClusterStatus, checkup: &Checkup, process: &ProcessStatus) -> bool {
    let is_out = |role| matches!(database(status, checkup, role), Some((Level::Unavailable, _)));
    matches!(process.role, Role::Buyer | Role::Seller)
        && matches!(process.condition, Condition::Up | Condition::Elsewhere)
        && !process.ready
        && !checkup.fails_tls(process)
        && (is_out(Role::Customer) || is_out(Role::Product))
}

/// A group that has a quorum of live nodes, and yet makes no progress.
fn stall(status: &ClusterStatus, checkup: &Checkup, role: Role) -> Option<(Level, String)> {
    let nodes = || status.of_role(role);
    let writes: Vec<_> = nodes().filter_map(|node| checkup.write(&node.name)).collect();
    // Older nodes and those with a bad certificate are not probed, and may be committing.
    let unknown = nodes().filter(|node| node.ready || checkup.fails_tls(node)).count();
    let is_stalled = match writes.as_slice() {
        [] => unknown == 0 && nodes().any(|node| node.applied.is_some()),
        writes => unknown <= status.group_size(role) / 2 && writes.iter().all(|write| !write.progressed),
    };
    (is_stalled && lost_quorum(status, checkup, role).is_none()).then(|| {
        (Level::Unavailable, format!("{}: commits nothing, although a quorum answers", tier_name(role)))
    })
}

fn database(status: &ClusterStatus, checkup: &Checkup, role: Role) -> Option<(Level, String)> {
    lost_quorum(status, checkup, role)
        .map(|why| (Level::Unavailable, why))
        .or_else(|| tier(status, checkup, role))
}

fn tier(status: &ClusterStatus, checkup: &Checkup, role: Role) -> Option<(Level, String)> {
    let (healthy, unhealthy): (Vec<_>, Vec<_>) = status
        .of_role(role)
        .partition(|process| process.ready || waits_for_database(status, checkup, process));
    let remedy = |process: &ProcessStatus| match process.condition {
        Condition::Dead => "restart",
        Condition::Paused => "resume",
        Condition::Up | Condition::Elsewhere | Condition::Silent => "check",
    };
    let mut problem =
        format!("{}: {} of {} ready", tier_name(role), healthy.len(), healthy.len() + unhealthy.len());
    for verb in ["restart", "resume", "check"] {
        let concerned: Vec<_> = unhealthy.iter().copied().filter(|process| remedy(process) == verb).collect();
        if !concerned.is_empty() {
            problem += &format!("; {verb} {}", names(&concerned));
        }
    }
    let level = if healthy.is_empty() { Level::Unavailable } else { Level::Degraded };
    (!unhealthy.is_empty()).then_some((level, problem))
}

/// What messages call all processes of a role.
pub fn tier_name(role: Role) -> String {
    match role {
        Role::Customer | Role::Product => format!("{role} database"),
        Role::Buyer | Role::Seller => format!("{role} frontends"),
        Role::Financial => format!("{role} service"),
    }
}

fn names(processes: &[&ProcessStatus]) -> String {
    processes.iter().map(|process| process.name.as_str()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_that_mentions_tls_is_not_a_tls_failure() {
        let mut node = ProcessStatus::new("product-1", Role::Product, "127.0.0.1:1".parse().unwrap());
        node.not_ready_because = Some("can't resolve certificate.example: fatal alert".into());
        let status = ClusterStatus { cluster: "test".into(), data: "data".into(), processes: vec![node] };
        let why = lost_quorum(&status, &Checkup::default(), Role::Product).unwrap();
        assert!(why.ends_with("restart at least 1 of product-1"), "{why}");
    }
}
