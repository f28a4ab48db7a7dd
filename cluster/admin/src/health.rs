//! Derives the cluster's health, and remedies, from its status.

use std::collections::BTreeSet;

use agora_proto::alarm::Kind;
use agora_proto::limits::RELEASED_CLUSTER_VERSION;
use agora_runtime::Role;
use serde::Serialize;

use crate::checkup::Checkup;
use crate::discovery::unprobed_voters;
use crate::status::{ClusterStatus, Condition, ProcessStatus, group_remarks, names, tier_name};

const NO_MEMBER: &str = "removed from its group, or never added, but listed in this cluster file; \
                         use the current file and stop it for good, or run `agora add-node` if it is new";

const SLOW: &str = "running, but slow:";
const IN_REPAIR: &str = "in repair:";

/// The severity. Its value is the exit status of `health`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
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
    pub fn evaluate(status: &ClusterStatus, checkup: &Checkup) -> Self {
        let mut found = Vec::new();
        for check in [last_copy, next_step, foreign, stall, database, outdated] {
            found.extend(Role::GROUPS.into_iter().filter_map(|role| check(status, checkup, role)));
        }
        found.extend([Role::Seller, Role::Buyer].into_iter().filter_map(|role| tier(status, checkup, role)));
        let removed = status.processes.iter().filter(|node| status.is_no_member(node));
        let removed = group_remarks(removed.map(|node| (node.name.as_str(), NO_MEMBER.into())));
        let remarks = [checkup.alarms(), removed, checkup.problems()].concat();
        found.extend(remarks.into_iter().map(|problem| (Level::Degraded, problem)));
        found.sort_by_key(|(level, _)| std::cmp::Reverse(*level));
        // They come first, since they explain the rest.
        let injected = BTreeSet::from_iter(status.processes.iter().flat_map(|it| &it.network_faults));
        let level = found.first().map_or(Level::Degraded, |(level, _)| *level);
        found.splice(..0, injected.into_iter().map(|fault| (level, format!("{fault}, until `agora heal`"))));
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

/// Why a database can't serve, if too few of its voters are up. One that runs counts, however slow it is, and so does
/// one that the file does not list.
pub fn lost_quorum(status: &ClusterStatus, checkup: &Checkup, role: Role) -> Option<String> {
    let is_down = |node: &&ProcessStatus| !node.answers() && (!node.up || checkup.refusal(node).is_some());
    let down: Vec<_> = status.voting(role).filter(is_down).collect();
    // A stray node is no help to the shop's group. If only such nodes answer and are a majority, the quorum in
    // question is theirs.
    let (all, strays) = (status.group_size(role), status.voting(role).filter(|node| node.stray).count());
    let strays = if status.voters(role).is_none() && 2 * strays > all { 0 } else { strays };
    let (up, needed) = (all.saturating_sub(down.len() + strays), all / 2 + 1);
    // A lone financial service is simply up or down.
    (up < needed && all > usize::from(role == Role::Financial)).then(|| {
        let verb = if let Some(check) = down.iter().find_map(|node| checkup.refusal(node)) {
            check
        } else if down.iter().any(|node| node.late) {
            "check"
        } else if down.iter().any(|node| node.condition == Condition::Paused) {
            "resume or restart"
        } else {
            "restart"
        };
        let (more, names) = (needed - up, names(&down));
        let remedy = match more <= down.len() {
            true => format!("{verb} at least {more} of {names}"),
            false => "too many of its nodes are stray".into(),
        };
        format!(
            "{}: quorum lost, {up} of {all} nodes are up and it needs {needed}; {remedy}",
            tier_name(role)
        )
    })
}

/// Whether so many voters gave no status that the others are no majority.
pub fn too_few_answer(status: &ClusterStatus, role: Role) -> bool {
    2 * status.voting(role).filter(|node| !node.answers()).count() >= status.group_size(role)
}

/// Whether the cluster may serve in a moment with no help, as after an election. A verdict should wait for that.
pub fn is_unsettled(status: &ClusterStatus, checkup: &Checkup) -> bool {
    let may_serve = |it: &&ProcessStatus| {
        let may_run = it.up || it.late || it.answers();
        it.ready || may_run && it.alarms.is_empty() && !it.stray && checkup.refusal(it).is_none()
    };
    let is_majority = |role, nodes: usize| 2 * nodes > status.group_size(role);
    let can_elect = |role| is_majority(role, status.voting(role).filter(may_serve).count());
    let has_elected = |role| is_majority(role, status.voting(role).filter(|node| node.ready).count());
    let mut frontends = status.processes.iter().filter(|it| !it.role.is_group() && it.up).filter(may_serve);
    Role::GROUPS
        .into_iter()
        .any(|role| can_elect(role) && (!has_elected(role) || outdated(status, checkup, role).is_some()))
        || can_elect(Role::Customer) && can_elect(Role::Product) && frontends.any(|it| !it.ready)
}

/// Whether a frontend runs, and is not ready only because a database is not.
pub fn waits_for_database(status: &ClusterStatus, checkup: &Checkup, process: &ProcessStatus) -> bool {
    let is_out = |role| {
        [database, outdated]
            .iter()
            .any(|check| matches!(check(status, checkup, role), Some((Level::Unavailable, _))))
    };
    matches!(process.role, Role::Buyer | Role::Seller)
        && matches!(process.condition, Condition::Up | Condition::Elsewhere)
        && !process.ready
        && checkup.refusal(process).is_none()
        && (is_out(Role::Customer) || is_out(Role::Product))
}

/// A group whose data may exist only in running processes.
fn last_copy(status: &ClusterStatus, _: &Checkup, role: Role) -> Option<(Level, String)> {
    let deleted: Vec<_> =
        status.of_role(role).filter(|node| node.has(Kind::Deleted) && !node.stray).collect();
    let level =
        if status.of_role(role).any(|node| node.ready) { Level::Degraded } else { Level::Unavailable };
    let remedy = format!("back up now, and until then keep {} running", names(&deleted));
    (!deleted.is_empty()).then(|| (level, format!("{}: directories were deleted; {remedy}", tier_name(role))))
}

/// A store whose disks have failed in a way that needs an operator.
fn next_step(status: &ClusterStatus, checkup: &Checkup, role: Role) -> Option<(Level, String)> {
    let level =
        if status.of_role(role).any(|node| node.ready) { Level::Degraded } else { Level::Unavailable };
    checkup.copies.next_step(status, role).map(|step| (level, step))
}

/// A store of which only stray nodes answer. Their alarms give the remedy, since it depends on whether the shop's own
/// group runs elsewhere.
fn foreign(status: &ClusterStatus, _: &Checkup, role: Role) -> Option<(Level, String)> {
    let mut answering = status.of_role(role).filter(|node| node.answers()).peekable();
    (answering.peek().is_some() && answering.all(|node| node.stray))
        .then(|| (Level::Unavailable, format!("{}: not the shop's, so it serves nobody", tier_name(role))))
}

/// A group that has a quorum of live nodes, and yet makes no progress.
fn stall(status: &ClusterStatus, checkup: &Checkup, role: Role) -> Option<(Level, String)> {
    let nodes = || status.of_role(role);
    let writes: Vec<_> = nodes().filter_map(|node| checkup.write(&node.name)).collect();
    // Nodes whose probe failed, as with a bad certificate, may be committing.
    let unknown = nodes().filter(|node| node.ready || checkup.refusal(node).is_some()).count();
    let is_stalled = match writes.as_slice() {
        [] => unknown == 0 && nodes().any(|node| node.applied.is_some() && node.lasting_alarm().is_none()),
        writes => unknown <= status.group_size(role) / 2 && writes.iter().all(|write| !write.progressed),
    };
    // `lost_quorum` takes the voters that could not be asked for live ones.
    let is_unexplained = (unknown > 0 || unprobed_voters(status, role).is_empty())
        && !too_few_answer(status, role)
        && !status.awaits_operator(role)
        && next_step(status, checkup, role).is_none();
    (is_stalled && is_unexplained && lost_quorum(status, checkup, role).is_none()).then(|| {
        (Level::Unavailable, format!("{}: commits nothing, although a quorum answers", tier_name(role)))
    })
}

fn database(status: &ClusterStatus, checkup: &Checkup, role: Role) -> Option<(Level, String)> {
    lost_quorum(status, checkup, role)
        .map(|why| (Level::Unavailable, why))
        .or_else(|| tier(status, checkup, role))
}

/// The ledger's cluster version that adds refunds.
const REFUNDS_SINCE: u32 = 8;

/// A group that serves, but does not know the frontends' commands yet.
fn outdated(status: &ClusterStatus, _: &Checkup, role: Role) -> Option<(Level, String)> {
    let node = status.of_role(role).filter(|node| node.ready).max_by_key(|node| node.cluster_version)?;
    let (needed, level, waiting) = match role {
        Role::Financial => (REFUNDS_SINCE, Level::Degraded, "refunds"),
        _ => (RELEASED_CLUSTER_VERSION, Level::Unavailable, "the frontends"),
    };
    let version = node.cluster_version.filter(|version| *version < needed)?;
    let held_by = node.version_held_by.as_ref().filter(|names| !names.is_empty());
    let problem = format!(
        "{}: at cluster version {version}, and {waiting} wait for {needed}; run {} with this build, and without a \
         lower `log.max_cluster_version`",
        tier_name(role),
        held_by.map_or("its members".into(), |names| names.join(", "))
    );
    Some((level, problem))
}

fn tier(status: &ClusterStatus, checkup: &Checkup, role: Role) -> Option<(Level, String)> {
    let (healthy, unhealthy): (Vec<_>, Vec<_>) = status
        .of_role(role)
        .filter(|process| !status.is_no_member(process))
        .partition(|process| process.ready || waits_for_database(status, checkup, process));
    let remedy = |process: &ProcessStatus| match process.condition {
        Condition::Dead => "restart",
        Condition::Paused => "resume",
        _ if process.is_slow() => SLOW,
        _ if process.alarms.iter().any(|alarm| alarm.automatic) => IN_REPAIR,
        Condition::Up | Condition::Elsewhere | Condition::Silent => "check",
    };
    let mut problem =
        format!("{}: {} of {} ready", tier_name(role), healthy.len(), healthy.len() + unhealthy.len());
    for verb in ["restart", "resume", "check", SLOW, IN_REPAIR] {
        let concerned: Vec<_> = unhealthy.iter().copied().filter(|process| remedy(process) == verb).collect();
        if !concerned.is_empty() {
            problem += &format!("; {verb} {}", names(&concerned));
        }
    }
    let level = if healthy.is_empty() { Level::Unavailable } else { Level::Degraded };
    (!unhealthy.is_empty()).then_some((level, problem))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Alarm;

    #[test]
    fn a_reason_that_mentions_tls_is_not_a_tls_failure() {
        let mut node = ProcessStatus::new("product-1", Role::Product, "127.0.0.1:1".parse().unwrap());
        node.not_ready_because = Some("can't resolve certificate.example: fatal alert".into());
        let status = ClusterStatus { cluster: "test".into(), data: "data".into(), processes: vec![node] };
        let why = lost_quorum(&status, &Checkup::default(), Role::Product).unwrap();
        assert!(why.ends_with("restart at least 1 of product-1"), "{why}");
    }

    /// Product nodes `a`, `b` and `c`, which are the voters, after a change to each.
    fn group(change: impl Fn(&mut ProcessStatus)) -> ClusterStatus {
        let node = |name: &str| {
            let mut node = ProcessStatus::new(name, Role::Product, ([127, 0, 0, 1], 1).into());
            node.set_condition(Condition::Up);
            (node.ready, node.applied) = (true, Some(9));
            node.voters = Some(["a", "b", "c"].map(Into::into).into());
            change(&mut node);
            node
        };
        ClusterStatus {
            cluster: "test".into(),
            data: "data".into(),
            processes: ["a", "b", "c"].map(node).into(),
        }
    }

    fn raise(node: &mut ProcessStatus, kind: Kind) {
        node.ready = false;
        node.set_alarms(vec![Alarm::new(kind, "why".into())]);
    }

    fn verdict(status: &ClusterStatus) -> (Level, String) {
        let health = Health::evaluate(status, &Checkup::default());
        (health.level, health.problems.join("\n"))
    }

    #[test]
    fn an_alarm_on_a_whole_group_comes_first_and_no_restart_is_advised() {
        for (kind, headline) in
            [(Kind::Foreign, "not the shop's"), (Kind::Deleted, "directories were deleted; back up now")]
        {
            let (level, problems) = verdict(&group(|node| raise(node, kind)));
            assert!(
                level == Level::Unavailable && problems.starts_with(&format!("product database: {headline}")),
                "{problems}"
            );
            assert!(!problems.contains("restart") && !problems.contains("commits nothing"), "{problems}");
        }
    }

    #[test]
    fn a_stray_node_neither_names_the_voters_nor_counts_towards_their_quorum() {
        let mut status = group(|_| {});
        let stray = &mut status.processes[0];
        raise(stray, Kind::Foreign);
        (stray.applied, stray.voters) = (Some(99), Some(vec!["a".into()]));
        assert_eq!(verdict(&status), (Level::Degraded, "product database: 2 of 3 ready; check a".into()));
        status.processes[2] = ProcessStatus::new("c", Role::Product, ([127, 0, 0, 1], 1).into());
        assert!(verdict(&status).1.ends_with("1 of 3 nodes are up and it needs 2; restart at least 1 of c"));
        status.processes[1] = ProcessStatus::new("b", Role::Product, ([127, 0, 0, 1], 1).into());
        assert!(
            verdict(&status).1.contains("0 of 3 nodes are up and it needs 2; restart at least 2 of b, c")
        );
    }

    /// Makes it a process that gave no status.
    fn mute(node: &mut ProcessStatus, condition: Condition) {
        *node = ProcessStatus::new(&node.name, node.role, node.address.clone());
        node.set_condition(condition);
    }

    /// A group with a letter for each node: ready, electing, slow, booting, timed out without a launcher, dead or
    /// an old copy.
    fn group_of(letters: &str) -> ClusterStatus {
        let mut status = group(|_| {});
        for (node, letter) in status.processes.iter_mut().zip(letters.chars()) {
            match letter {
                'e' => node.ready = false,
                's' | 'b' => mute(node, Condition::Up),
                't' => mute(node, Condition::Silent),
                'd' => mute(node, Condition::Dead),
                'o' => raise(node, Kind::Damaged),
                _ => {}
            }
            node.late = matches!(letter, 's' | 't');
        }
        status
    }

    #[test]
    fn only_nodes_that_are_known_to_be_down_are_to_be_restarted() {
        for (letters, level, problem) in [
            ("rrs", Level::Degraded, "2 of 3 ready; running, but slow: c"),
            ("rss", Level::Degraded, "1 of 3 ready; running, but slow: b, c"),
            ("ess", Level::Unavailable, "0 of 3 ready; check a; running, but slow: b, c"),
            ("bbb", Level::Unavailable, "0 of 3 ready; check a, b, c"),
            (
                "sdd",
                Level::Unavailable,
                "quorum lost, 1 of 3 nodes are up and it needs 2; restart at least 1 of b, c",
            ),
            (
                "ett",
                Level::Unavailable,
                "quorum lost, 1 of 3 nodes are up and it needs 2; check at least 1 of b, c",
            ),
        ] {
            assert_eq!(
                verdict(&group_of(letters)),
                (level, format!("product database: {problem}")),
                "{letters}"
            );
        }
    }

    #[test]
    fn damaged_nodes_are_not_called_a_quorum() {
        let expected = "product database: 0 of 3 ready; check a, b, c";
        assert_eq!(verdict(&group_of("ooe")), (Level::Unavailable, expected.into()));
    }

    #[test]
    fn a_node_that_repairs_itself_asks_nothing_of_the_operator() {
        let mut status = group_of("rro");
        status.processes[2].alarms[0].automatic = true;
        assert_eq!(
            verdict(&status),
            (Level::Degraded, "product database: 2 of 3 ready; in repair: c".into())
        );
        assert_eq!(status.processes[2].lasting_alarm(), None);
    }

    #[test]
    fn a_verdict_waits_for_an_election_but_not_for_an_operator() {
        let is_waited_for = |letters| is_unsettled(&group_of(letters), &Checkup::default());
        assert_eq!(["eed", "red", "sss", "rtt"].map(is_waited_for), [true; 4]);
        assert_eq!(["rrr", "rrd", "rre", "rrs", "edd", "eoo"].map(is_waited_for), [false; 6]);
    }

    #[test]
    fn a_verdict_waits_for_a_frontend_unless_a_database_is_out() {
        for (products, is_waited_for) in [("rrd", true), ("edd", false)] {
            let mut status = group_of(products);
            for (role, ready) in [(Role::Customer, true), (Role::Buyer, false)] {
                let unprobed = ProcessStatus::new("x", role, ([127, 0, 0, 1], 1).into());
                status.processes.push(ProcessStatus { ready, up: true, ..unprobed });
            }
            assert_eq!(is_unsettled(&status, &Checkup::default()), is_waited_for);
        }
    }

    #[test]
    fn a_group_awaits_its_operator_once_the_nodes_without_alarms_are_no_majority() {
        let awaits = |letters| group_of(letters).awaits_operator(Role::Product);
        assert_eq!(["ooo", "ooe", "oob", "oed", "oet", "ott"].map(awaits), [true; 6]);
        assert_eq!(["oee", "obb", "oss", "oor", "edd"].map(awaits), [false; 5]);
    }

    #[test]
    fn a_removed_node_is_not_to_be_restarted() {
        let mut status = group(|_| {});
        status.processes.push(ProcessStatus::new("d", Role::Product, ([127, 0, 0, 1], 1).into()));
        assert_eq!(verdict(&status), (Level::Degraded, format!("d: {NO_MEMBER}")));
    }
}
