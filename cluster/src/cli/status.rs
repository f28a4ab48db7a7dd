//! `status`: a table of the running cluster's processes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use agora_process::{ClusterFile, Role};
use anyhow::bail;
use clap::Args;
use comfy_table::{CellAlignment, Table};
use serde::Serialize;
use tokio::time::Instant;

use crate::asked::ask;
use crate::cli::{DataArgs, out};
use crate::control::{Request, Response, call};
use crate::prober::Checksums;
use crate::status::{ClusterStatus, Condition, ProcessStatus};
use crate::verify::{Verdict, compare};

/// Replicas that are on the move are asked again for so long, and once at least.
const COMPARE_WITHIN: Duration = Duration::from_secs(10);
/// They are asked for where they will be so much later; each time that they miss it, for twice as much later, up to what nodes wait.
const AHEAD: Duration = Duration::from_millis(200);
const AHEAD_MAX: Duration = Duration::from_millis(1600);

#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Print JSON; --verify adds each database's verdict under `replicas`.
    #[arg(long)]
    json: bool,
    /// Also compare the state checksums of each database's replicas; works under write load. Exits with 1 if
    /// they differ or can't be compared. Unresponsive nodes are listed and skipped.
    #[arg(long)]
    verify: bool,
    /// Query the processes of this cluster file directly, without a launcher.
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
    config: Option<PathBuf>,
    #[command(flatten)]
    data: DataArgs,
}

/// Who knows how the cluster is.
enum Source<'a> {
    /// The launcher that runs on this data directory.
    Launcher(&'a Path),
    /// The processes themselves.
    Processes(&'a ClusterFile),
}

pub async fn status(args: StatusArgs) -> anyhow::Result<ExitCode> {
    let file = args.config.as_deref().map(ClusterFile::read).transpose()?;
    let source = file.as_ref().map_or(Source::Launcher(&args.data.data), Source::Processes);
    let (status, verdicts) = if args.verify {
        compared(&source).await?
    } else {
        (fetch(&source, Checksums::Skip).await?, Vec::new())
    };
    if args.json {
        out::line(&serde_json::to_string(&Told::new(&status, &verdicts))?);
    } else {
        out::line(&table(&status).to_string());
        let databases =
            [Role::Customer, Role::Product].into_iter().filter_map(|role| database(&status, role));
        groups(&status)
            .into_iter()
            .chain(databases)
            .chain(clock_skew(&status))
            .for_each(|line| out::line(&line));
    }
    let mut code = ExitCode::SUCCESS;
    for (role, verdict) in verdicts {
        if !matches!(verdict, Verdict::Agree { .. }) {
            code = ExitCode::FAILURE;
        }
        if !args.json {
            out::line(&format!("{role} replicas: {}", describe(&verdict)));
        }
    }
    Ok(code)
}

/// As JSON: the status, and what comparing the replicas showed, if they were compared.
#[derive(Serialize)]
struct Told<'a> {
    #[serde(flatten)]
    status: &'a ClusterStatus,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    replicas: BTreeMap<String, &'a Verdict>,
}

impl<'a> Told<'a> {
    fn new(status: &'a ClusterStatus, verdicts: &'a [(Role, Verdict)]) -> Self {
        let replicas = verdicts.iter().map(|(role, verdict)| (role.to_string(), verdict)).collect();
        Told { status, replicas }
    }
}

async fn fetch(source: &Source<'_>, checksums: Checksums) -> anyhow::Result<ClusterStatus> {
    let data = match source {
        Source::Launcher(data) => data,
        Source::Processes(file) => {
            return Ok(ask((*file).clone(), checksums).await);
        }
    };
    match call(data, &Request::status(checksums)).await? {
        Response::Status(status) => Ok(status),
        other => bail!("unexpected response from the launcher: {other:?}"),
    }
}

/// Asks until the nodes of each database have told their checksums at the same position.
async fn compared(source: &Source<'_>) -> anyhow::Result<(ClusterStatus, Vec<(Role, Verdict)>)> {
    let (deadline, mut ahead) = (Instant::now() + COMPARE_WITHIN, AHEAD);
    let mut verdicts = [Role::Customer, Role::Product].map(|role| (role, Verdict::Moving));
    loop {
        let is_last = Instant::now() >= deadline;
        let status = fetch(source, where_they_will_be(source, ahead).await?).await?;
        for (role, verdict) in &mut verdicts {
            let now = compare(&status, *role);
            if *verdict == Verdict::Moving || matches!(now, Verdict::Differ { .. }) {
                *verdict = now;
            }
        }
        if is_last || verdicts.iter().all(|(_, verdict)| *verdict != Verdict::Moving) {
            return Ok((status, verdicts.to_vec()));
        }
        ahead = (2 * ahead).min(AHEAD_MAX);
    }
}

/// Watches for so long how the groups get on, and counts on as much again.
async fn where_they_will_be(source: &Source<'_>, after: Duration) -> anyhow::Result<Checksums> {
    let before = fetch(source, Checksums::Skip).await?;
    tokio::time::sleep(after).await;
    let now = fetch(source, Checksums::Skip).await?;
    let [customer, product] = [Role::Customer, Role::Product].map(|role| {
        let [before, now] = [&before, &now].map(|status| status.furthest(role).and_then(|node| node.applied));
        now.map_or(0, |now| now.saturating_add(now.saturating_sub(before.unwrap_or(now))))
    });
    Ok(Checksums::At { customer, product })
}

pub(crate) fn describe(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Agree { nodes, silent, applied, checksum } if silent.is_empty() => {
            format!("all {nodes} agree at {applied} (checksum {checksum})")
        }
        Verdict::Alone { silent } => {
            format!("not compared, since only one answered; {} did not", silent.join(", "))
        }
        Verdict::Agree { nodes, silent, applied, checksum } => format!(
            "{nodes} of {} compared, and they agree at {applied} (checksum {checksum}); {} did not answer",
            nodes + silent.len(),
            silent.join(", "),
        ),
        Verdict::Moving => "not compared: no common log position".into(),
        Verdict::Differ { detail } => format!("DIFFER: {detail}"),
        Verdict::Silent => "no node reported a checksum".into(),
    }
}

fn table(status: &ClusterStatus) -> Table {
    let mut table = out::table();
    table.set_header([
        "process",
        "role",
        "state",
        "pid",
        "address",
        "group role",
        "term/epoch",
        "applied",
        "disk",
    ]);
    for process in &status.processes {
        table.add_row(row(process));
    }
    for column in [3, 6, 7, 8] {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}

fn row(process: &ProcessStatus) -> [String; 9] {
    let number = |value: Option<u64>| value.map(|value| value.to_string()).unwrap_or_default();
    [
        process.name.clone(),
        process.role.to_string(),
        state(process),
        process.pid.map(|pid| pid.to_string()).unwrap_or_default(),
        process.address.to_string(),
        part(process),
        number(process.term.or(process.epoch)),
        number(process.applied),
        process.disk_bytes.map(out::bytes).unwrap_or_default(),
    ]
}

/// A line on each database group, as those of its nodes see it that are the furthest.
fn groups(status: &ClusterStatus) -> Vec<String> {
    let latest = |role| {
        let nodes = status.processes.iter().filter(|process| process.role == role);
        nodes.filter(|node| node.term.or(node.epoch).is_some()).max_by_key(|node| node.epoch_or_term())
    };
    let customer = latest(Role::Customer).map(|node| {
        let begun_by = node.epoch_coordinator.as_deref().unwrap_or("nobody");
        // Whoever is in the epoch can say why, but for those that have restarted since.
        let reason = status
            .processes
            .iter()
            .filter(|other| other.epoch == node.epoch && other.epoch_coordinator == node.epoch_coordinator)
            .find_map(|other| other.epoch_reason.as_deref());
        let because = reason.map(|reason| format!(", because {reason}")).unwrap_or_default();
        let turns = node.roster.as_deref().unwrap_or_default().join(", ");
        format!(
            "customer group: epoch {}, started by {begun_by}{because}; roster: {turns}",
            node.epoch_or_term()
        )
    });
    let product = latest(Role::Product).map(|node| {
        let leader = node.leader.as_deref().unwrap_or("nobody");
        format!("product group: term {}, led by {leader}", node.epoch_or_term())
    });
    customer.into_iter().chain(product).collect()
}

/// A database's cluster version and the fill of its deduplication table.
fn database(status: &ClusterStatus, role: Role) -> Option<String> {
    let node = status.furthest(role)?;
    let held = node.version_held_by.as_ref().filter(|names| !names.is_empty());
    Some(format!(
        "{role} database: version {}{}; idempotency keys {} of {}; client sessions {}",
        node.cluster_version?,
        held.map(|names| format!(" (upgrade waits for {})", names.join(", "))).unwrap_or_default(),
        out::bytes(node.dedup_bytes?),
        out::bytes(node.dedup_budget_bytes?),
        node.client_sessions?,
    ))
}

/// Names the nodes whose clocks are more than a second from this machine's.
fn clock_skew(status: &ClusterStatus) -> Option<String> {
    let skews = || status.processes.iter().filter_map(|node| Some((&node.name, node.clock_skew_ms?)));
    let largest = skews().map(|(_, skew)| skew.unsigned_abs()).max()?;
    let wrong = skews().filter(|(_, skew)| skew.unsigned_abs() > 1000);
    let wrong: Vec<_> = wrong.map(|(name, skew)| format!("{name} {:+.1} s", skew as f64 / 1000.0)).collect();
    let skew = if wrong.is_empty() { format!("at most {largest} ms") } else { wrong.join(", ") };
    Some(format!("clock skew against this machine: {skew}"))
}

fn state(process: &ProcessStatus) -> String {
    match (&process.not_ready_because, process.condition) {
        (_, Condition::Up | Condition::Elsewhere) if process.ready => process.condition.to_string(),
        (Some(why), Condition::Up | Condition::Elsewhere | Condition::Silent | Condition::Dead) => {
            format!("{}, {why}", process.condition)
        }
        (_, condition) => condition.to_string(),
    }
}

fn part(process: &ProcessStatus) -> String {
    if let Some(why) = &process.outside_because {
        return format!("not in roster: {why}");
    }
    if let Some(roster) = &process.roster {
        let next = process.next_owner.as_deref().unwrap_or("nobody");
        let turns = match roster.len() {
            _ if !roster.contains(&process.name) => "not in roster".to_owned(),
            members => format!("in roster of {members}"),
        };
        return if next == process.name { format!("{turns}, sequencer") } else { turns };
    }
    let leader =
        || process.leader.as_ref().map_or("no leader".to_owned(), |leader| format!("leader is {leader}"));
    match process.raft_role.as_deref() {
        Some("leader") => "LEADER".into(),
        Some(role) => format!("{role}, {}", leader()),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_customer_groups_epoch_is_told_with_its_reason_and_who_takes_no_turns_with_theirs() {
        let address = ([127, 0, 0, 1], 7101).into();
        let node = |name: &str| {
            let mut node = ProcessStatus::new(name, Role::Customer, address);
            node.set_condition(Condition::Up);
            (node.ready, node.epoch, node.epoch_coordinator) = (true, Some(7), Some("customer-2".into()));
            node.roster = Some(vec!["customer-1".into(), "customer-2".into()]);
            node
        };
        let (one, mut two, mut three) = (node("customer-1"), node("customer-2"), node("customer-3"));
        two.epoch_reason = Some("customer-3 is silent".into());
        (three.epoch, three.outside_because) = (Some(6), Some("it catches up".into()));
        let status =
            ClusterStatus { cluster: "x".into(), data: "d".into(), processes: vec![one, two, three] };
        let told = "customer group: epoch 7, started by customer-2, because customer-3 is silent; roster: customer-1, customer-2";
        assert_eq!(groups(&status), [told]);
        assert!(table(&status).to_string().contains("not in roster: it catches up"));
    }

    #[test]
    fn json_has_the_verdict_on_each_database_if_they_were_compared() {
        let status = ClusterStatus { cluster: "x".into(), data: "d".into(), processes: Vec::new() };
        let json = |verdicts: &[(Role, Verdict)]| serde_json::to_value(Told::new(&status, verdicts)).unwrap();
        assert!(json(&[]).get("replicas").is_none());
        let agree = Verdict::Agree { nodes: 5, silent: Vec::new(), applied: 9, checksum: "c".into() };
        let told = json(&[(Role::Customer, agree), (Role::Product, Verdict::Silent)]);
        assert_eq!(told["cluster"], "x");
        assert_eq!(told["replicas"]["customer"]["verdict"], "agree");
        assert_eq!(told["replicas"]["customer"]["applied"], 9);
        assert_eq!(told["replicas"]["product"]["verdict"], "silent");
    }

    #[test]
    fn replicas_that_did_not_answer_are_named() {
        let silent = vec!["customer-4".to_owned()];
        let verdict = Verdict::Agree { nodes: 4, silent, applied: 9, checksum: "x".into() };
        assert!(describe(&verdict).starts_with("4 of 5 compared"));
        assert!(describe(&verdict).ends_with("customer-4 did not answer"));
        let silent = vec!["customer-2".to_owned(), "customer-3".to_owned()];
        let verdict = Verdict::Alone { silent };
        assert_eq!(
            describe(&verdict),
            "not compared, since only one answered; customer-2, customer-3 did not"
        );
    }

    #[test]
    fn the_table_tells_who_leads_and_who_is_dead() {
        let address = ([127, 0, 0, 1], 7201).into();
        let mut leader = ProcessStatus::new("product-1", Role::Product, address);
        leader.set_condition(Condition::Up);
        leader.ready = true;
        leader.raft_role = Some("leader".into());
        leader.term = Some(3);
        let mut dead = ProcessStatus::new("product-2", Role::Product, address);
        dead.not_ready_because = Some("exited: SIGKILL".into());
        let processes = vec![leader, dead];
        let status = ClusterStatus { cluster: "x".into(), data: "d".into(), processes };
        let text = table(&status).to_string();
        assert!(text.contains("LEADER") && text.contains("dead, exited: SIGKILL"), "{text}");
    }
}
