//! `status` prints a table of the running cluster's processes, and `health` gives its state as an exit status.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use agora_admin::{
    Checksums, Checkup, ClusterStatus, Health, Level, Prober, ProcessStatus, Verdict, compare, discover,
    is_unsettled, out,
};
use agora_launcher::{Request, Response, call, fetch_status};
use agora_runtime::{ClusterConfig, Role};
use clap::Args;
use futures::future::join_all;
use serde::Serialize;
use tokio::time::Instant;

use crate::cli::progress;
use crate::cli::table::table;
use crate::cli::target::DataArgs;

/// How long to retry comparing replicas that are under write load. There is at least one retry.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(10);
/// Checksums are requested at the position predicted this far ahead. It doubles after each miss, up to the
/// time that a node waits for a position.
const LOOKAHEAD: Duration = Duration::from_millis(200);
const LOOKAHEAD_MAX: Duration = Duration::from_millis(1600);
/// How long a verdict waits for an election or an epoch change to end, and how often it looks meanwhile.
const SETTLE_WITHIN: Duration = Duration::from_secs(5);
const SETTLE_INTERVAL: Duration = Duration::from_millis(250);
/// A node that rejoins should not fail `health`, so a bad result is confirmed after this long.
const CONFIRM_AFTER: Duration = Duration::from_secs(1);
const FAULTS_TIMEOUT: Duration = Duration::from_secs(2);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Print JSON; --verify adds each database's verdict under `replicas`.
    #[arg(long)]
    json: bool,
    /// Also compare the state checksums of each database's replicas; works under write load. Exits with 1 if
    /// they differ, can't be compared, or a node fails meanwhile. Nodes that are down are listed and skipped.
    #[arg(long)]
    verify: bool,
    /// Refresh every second until interrupted.
    #[arg(long, conflicts_with = "verify")]
    watch: bool,
    #[command(flatten)]
    data: DataArgs,
}

/// The source of a status.
pub(super) enum Source {
    /// The launcher that runs on this data directory.
    Launcher(PathBuf),
    /// The processes themselves.
    Processes(Box<ClusterConfig>),
}

impl Source {
    pub fn of(args: &DataArgs) -> anyhow::Result<Self> {
        Ok(args.file()?.map(Box::new).map_or(Source::Launcher(args.directory()?), Source::Processes))
    }

    /// Runs in this process, since a launcher's open connections would hide a bad certificate.
    async fn check(&self, status: &mut ClusterStatus) -> anyhow::Result<Checkup> {
        Ok(Checkup::full(&self.config()?, status).await)
    }

    pub fn config(&self) -> anyhow::Result<ClusterConfig> {
        Ok(match self {
            Source::Launcher(data) => ClusterConfig::read(&data.join("cluster.toml"))?,
            Source::Processes(file) => (**file).clone(),
        })
    }
}

pub async fn status(args: StatusArgs) -> anyhow::Result<ExitCode> {
    let source = Source::of(&args.data)?;
    if args.watch {
        return watch(&source, &args).await;
    }
    let mut failed = BTreeSet::new();
    let (status, checkup, verdicts) = if args.verify {
        let comparing = compared(&source, &mut failed);
        let (mut status, verdicts) = progress::show(|| "computing checksums".into(), comparing).await?;
        let checkup = source.check(&mut status).await?;
        (status, checkup, verdicts)
    } else {
        let (status, checkup) = examine_settled(&source).await?;
        (status, checkup, Vec::new())
    };
    out::line(&render(&status, &checkup, &verdicts, &args)?);
    let mut code = if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    for name in failed {
        out::note(&format!(
            "error: {name} was ready, but gave no checksum; its log tells if it found corruption"
        ));
    }
    for (role, verdict) in verdicts {
        if !matches!(verdict, Verdict::Agree { .. }) {
            code = ExitCode::FAILURE;
        }
        if !args.json {
            let line = format!("{role} replicas: {}", describe(&verdict));
            // A difference stays on one line, for grep.
            out::line(&if matches!(verdict, Verdict::Differ { .. }) { line } else { out::wrap(&line) });
        }
    }
    Ok(code)
}

fn render(
    status: &ClusterStatus,
    checkup: &Checkup,
    verdicts: &[(Role, Verdict)],
    args: &StatusArgs,
) -> anyhow::Result<String> {
    if args.json {
        return Ok(serde_json::to_string(&JsonStatus::new(status, checkup, verdicts))?);
    }
    let mut lines = groups(status, checkup);
    lines.extend([Role::Customer, Role::Product].into_iter().filter_map(|role| database(status, role)));
    lines.extend(ledger(status));
    lines.extend(clock_skew(status));
    lines.push(String::new());
    lines.extend(Health::evaluate(status, checkup).lines());
    Ok(lines.iter().fold(table(status, checkup), |text, line| text + "\n" + &out::wrap(line)))
}

/// Survives a restart of the launcher. Ends when standard output is closed.
async fn watch(source: &Source, args: &StatusArgs) -> anyhow::Result<ExitCode> {
    let clear = if std::io::stdout().is_terminal() && !args.json { CLEAR_SCREEN } else { "" };
    let (status, checkup) = examine(source).await?;
    let mut frame = render(&status, &checkup, &[], args)?;
    while writeln!(std::io::stdout(), "{clear}{frame}").is_ok() {
        tokio::time::sleep(WATCH_INTERVAL).await;
        frame = match examine(source).await {
            Ok((status, checkup)) => render(&status, &checkup, &[], args)?,
            Err(error) if args.json => serde_json::to_string(&Health::unknown(error))?,
            Err(error) => out::wrap(&format!("{error:#}")),
        };
    }
    Ok(ExitCode::SUCCESS)
}

/// The output of `--json`.
#[derive(Serialize)]
struct JsonStatus<'a> {
    #[serde(flatten)]
    status: &'a ClusterStatus,
    #[serde(flatten)]
    health: Health,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    replicas: BTreeMap<String, &'a Verdict>,
}

impl<'a> JsonStatus<'a> {
    fn new(status: &'a ClusterStatus, checkup: &Checkup, verdicts: &'a [(Role, Verdict)]) -> Self {
        let replicas = verdicts.iter().map(|(role, verdict)| (role.to_string(), verdict)).collect();
        JsonStatus { status, health: Health::evaluate(status, checkup), replicas }
    }
}

/// The status, corrected by active checks.
async fn examine(source: &Source) -> anyhow::Result<(ClusterStatus, Checkup)> {
    let mut status = fetch(source, Checksums::Skip).await?;
    let checkup = source.check(&mut status).await?;
    Ok((status, checkup))
}

/// Like [`examine`], but waits briefly for an election in progress.
async fn examine_settled(source: &Source) -> anyhow::Result<(ClusterStatus, Checkup)> {
    let deadline = Instant::now() + SETTLE_WITHIN;
    loop {
        let (status, checkup) = examine(source).await?;
        if !is_unsettled(&status, &checkup) || Instant::now() >= deadline {
            return Ok((status, checkup));
        }
        tokio::time::sleep(SETTLE_INTERVAL).await;
    }
}

pub(super) async fn fetch(source: &Source, checksums: Checksums) -> anyhow::Result<ClusterStatus> {
    let mut status = match source {
        Source::Launcher(data) => fetch_status(data, checksums).await?,
        Source::Processes(file) => discover((**file).clone(), checksums).await?,
    };
    // A cluster file needs no launcher, and its data directory may have another cluster's.
    let asked = tokio::time::timeout(FAULTS_TIMEOUT, call(&status.data, &Request::Faults)).await;
    if let Ok(Ok(Response::Faults(faults))) = asked {
        for process in &mut status.processes {
            let own = faults.iter().filter(|(address, _)| *address == process.address);
            process.network_faults = own.map(|(_, words)| words.clone()).collect();
        }
    }
    Ok(status)
}

/// Polls until the nodes of each database report checksums at a common position. Adds to `failed` those that
/// fail meanwhile, as one does that reads corrupt history.
async fn compared(
    source: &Source,
    failed: &mut BTreeSet<String>,
) -> anyhow::Result<(ClusterStatus, Vec<(Role, Verdict)>)> {
    let (deadline, mut ahead) = (Instant::now() + COMPARE_TIMEOUT, LOOKAHEAD);
    let mut verdicts = Role::GROUPS.map(|role| (role, Verdict::Moving)).to_vec();
    loop {
        let is_last = Instant::now() >= deadline;
        let ([customer, product, financial], before) = predict_positions(source, ahead).await?;
        let databases = fetch(source, Checksums::At { customer, product });
        let (status, ledger) = tokio::join!(databases, ledger_checksums(source, &before, financial));
        let mut status = status?;
        for member in ledger? {
            status
                .processes
                .iter_mut()
                .filter(|it| it.name == member.name)
                .for_each(|it| *it = member.clone());
        }
        // It has one member, or is down.
        verdicts.retain(|(role, _)| *role != Role::Financial || before.furthest(*role).is_some());
        let has_checksum =
            |name: &str| status.processes.iter().any(|it| it.name == name && it.checksum.is_some());
        let asked = before.processes.into_iter().filter(|it| it.ready && it.applied.is_some());
        failed.extend(asked.map(|node| node.name).filter(|name| !has_checksum(name)));
        for (role, verdict) in &mut verdicts {
            let now = compare(&status, *role);
            if *verdict == Verdict::Moving || matches!(now, Verdict::Differ { .. }) {
                *verdict = now;
            }
        }
        if is_last || verdicts.iter().all(|(_, verdict)| *verdict != Verdict::Moving) {
            return Ok((status, verdicts));
        }
        ahead = (2 * ahead).min(LOOKAHEAD_MAX);
    }
}

/// The statuses of the ledger's members that answer with a checksum.
async fn ledger_checksums(
    source: &Source,
    status: &ClusterStatus,
    at: u64,
) -> anyhow::Result<Vec<ProcessStatus>> {
    let prober = Prober::for_cluster(&source.config()?)?;
    let members = status.of_role(Role::Financial).filter(|member| member.applied.is_some()).cloned();
    let probes = members.map(async |mut member| prober.fill_at(&mut member, at).await.ok().map(|()| member));
    Ok(join_all(probes).await.into_iter().flatten().collect())
}

/// Measures each group's progress during `after`, and extrapolates by the same amount. Also returns the
/// latest status.
async fn predict_positions(source: &Source, after: Duration) -> anyhow::Result<([u64; 3], ClusterStatus)> {
    let before = fetch(source, Checksums::Skip).await?;
    tokio::time::sleep(after).await;
    let now = fetch(source, Checksums::Skip).await?;
    let positions = Role::GROUPS.map(|role| {
        let [before, now] = [&before, &now].map(|status| status.furthest(role).and_then(|node| node.applied));
        now.map_or(0, |now| now.saturating_add(now.saturating_sub(before.unwrap_or(now))))
    });
    Ok((positions, now))
}

fn describe(verdict: &Verdict) -> String {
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

/// A line for each group, as seen by a node in its latest epoch or term.
fn groups(status: &ClusterStatus, checkup: &Checkup) -> Vec<String> {
    let latest = |role| {
        let nodes = status.of_role(role);
        nodes
            .filter(|node| node.term.or(node.epoch).is_some())
            .max_by_key(|node| (!node.stray, node.epoch_or_term()))
    };
    let customer = latest(Role::Customer).map(|node| {
        let coordinator = node.epoch_coordinator.as_deref().unwrap_or("nobody");
        // A node forgets the reason when it restarts, so search all nodes of the epoch.
        let reason = status
            .processes
            .iter()
            .filter(|other| other.epoch == node.epoch && other.epoch_coordinator == node.epoch_coordinator)
            .find_map(|other| other.epoch_reason.as_deref());
        let because = reason.map(|reason| format!(", because {reason}")).unwrap_or_default();
        let roster = node.roster.as_deref().unwrap_or_default().join(", ");
        format!(
            "customer group: epoch {}, started by {coordinator}{because}; roster: {roster}",
            node.epoch_or_term()
        )
    });
    let raft = |role| match status.acting_leader_of(role) {
        Some(leader) => {
            let (name, term) = (&leader.name, leader.epoch_or_term());
            let era = checkup.era(name, term).filter(|era| !era.reason.is_empty());
            let because = era.map(|era| format!(", because {}", era.reason)).unwrap_or_default();
            Some(format!("{role} group: term {term}, led by {name}{because}"))
        }
        None => latest(role).map(|node| {
            // The leader may be out of reach from here only.
            let is_silent =
                |name: &&String| status.processes.iter().all(|it| it.name != **name || it.term.is_none());
            let named = node.leader.as_ref().filter(|_| node.ready).filter(is_silent);
            let leader =
                named.map_or("no leader".into(), |name| format!("led by {name}, which did not answer"));
            format!("{role} group: term {}, {leader}", node.epoch_or_term())
        }),
    };
    customer.into_iter().chain([Role::Product, Role::Financial].into_iter().filter_map(raft)).collect()
}

/// A database's cluster version and the fill of its deduplication table.
fn database(status: &ClusterStatus, role: Role) -> Option<String> {
    let node = status.furthest(role)?;
    Some(format!(
        "{role} database: {}; idempotency keys {} of {}; client sessions {}",
        version(node)?,
        out::bytes(node.dedup_bytes?),
        out::bytes(node.dedup_budget_bytes?),
        node.client_sessions?,
    ))
}

/// Only a replicated ledger reports a version.
fn ledger(status: &ClusterStatus) -> Option<String> {
    Some(format!("ledger: {}", version(status.furthest(Role::Financial)?)?))
}

fn version(node: &ProcessStatus) -> Option<String> {
    let held = node.version_held_by.as_ref().filter(|names| !names.is_empty());
    let held = held.map(|names| format!(" (upgrade waits for {})", names.join(", ")));
    Some(format!("version {}{}", node.cluster_version?, held.unwrap_or_default()))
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

#[derive(Debug, Args)]
pub struct HealthArgs {
    /// Print one line of JSON, with `health`, `problems` and `warnings`.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataArgs,
}

pub async fn health(args: HealthArgs) -> anyhow::Result<ExitCode> {
    let health = check(&args.data).await.unwrap_or_else(Health::unknown);
    if args.json {
        out::line(&serde_json::to_string(&health)?);
    } else {
        health.lines().for_each(|line| out::line(&out::wrap(&line)));
    }
    Ok(ExitCode::from(health.level as u8))
}

/// The verdict of `health --config FILE`.
pub async fn health_of(file: &Path) -> Health {
    check(&DataArgs { data: None, config: Some(file.into()) }).await.unwrap_or_else(Health::unknown)
}

async fn check(args: &DataArgs) -> anyhow::Result<Health> {
    let source = Source::of(args)?;
    let (mut status, mut checkup) = examine(&source).await?;
    if Health::evaluate(&status, &checkup).level != Level::Healthy {
        tokio::time::sleep(CONFIRM_AFTER).await;
        (status, checkup) = examine_settled(&source).await?;
    }
    let mut health = Health::evaluate(&status, &checkup);
    health.problems.extend(super::table::reasons(&status, &checkup));
    Ok(health)
}

#[cfg(test)]
mod tests {
    use super::*;
    use agora_admin::Condition;

    #[test]
    fn the_reasons_for_an_epoch_and_for_an_exclusion_are_shown() {
        let address = || ([127, 0, 0, 1], 7101).into();
        let node = |name: &str| {
            let mut node = ProcessStatus::new(name, Role::Customer, address());
            node.set_condition(Condition::Up);
            (node.ready, node.epoch, node.epoch_coordinator) = (true, Some(7), Some("customer-2".into()));
            node.roster = Some(vec!["customer-1".into(), "customer-2".into()]);
            node
        };
        let (one, mut two, mut three) = (node("customer-1"), node("customer-2"), node("customer-3"));
        two.epoch_reason = Some("customer-3 stopped responding".into());
        (three.epoch, three.outside_because) = (Some(6), Some("it catches up".into()));
        let status =
            ClusterStatus { cluster: "x".into(), data: "d".into(), processes: vec![one, two, three] };
        let output = "customer group: epoch 7, started by customer-2, because customer-3 stopped responding; roster: customer-1, customer-2";
        assert_eq!(groups(&status, &Checkup::default()), [output]);
        assert!(table(&status, &Checkup::default()).contains("not in roster: it catches up"));
    }

    #[test]
    fn json_has_the_verdict_on_each_database_if_they_were_compared() {
        let status = ClusterStatus { cluster: "x".into(), data: "d".into(), processes: Vec::new() };
        let json = |verdicts: &[(Role, Verdict)]| {
            serde_json::to_value(JsonStatus::new(&status, &Checkup::default(), verdicts)).unwrap()
        };
        assert!(json(&[]).get("replicas").is_none());
        let agree = Verdict::Agree { nodes: 5, silent: Vec::new(), applied: 9, checksum: "c".into() };
        let output = json(&[(Role::Customer, agree), (Role::Product, Verdict::Silent)]);
        assert_eq!(output["cluster"], "x");
        assert_eq!(output["replicas"]["customer"]["verdict"], "agree");
        assert_eq!(output["replicas"]["customer"]["applied"], 9);
        assert_eq!(output["replicas"]["product"]["verdict"], "silent");
    }

    #[test]
    fn the_members_that_hold_back_the_ledgers_version_are_named() {
        let member = ProcessStatus {
            ready: true,
            applied: Some(9),
            cluster_version: Some(7),
            version_held_by: Some(vec!["financial-3".into()]),
            ..ProcessStatus::new("financial-1", Role::Financial, ([127, 0, 0, 1], 1).into())
        };
        let status = ClusterStatus { cluster: "x".into(), data: "d".into(), processes: vec![member] };
        assert_eq!(ledger(&status).unwrap(), "ledger: version 7 (upgrade waits for financial-3)");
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
    fn the_table_and_the_summary_agree_on_the_leader() {
        for (other, summary, leaders) in [
            ((3, "follower", None), "term 3, led by p1", 1),
            ((4, "candidate", None), "term 3, led by p1", 1),
            ((4, "leader", Some("p2")), "term 4, led by p2", 1),
            ((4, "follower", Some("p3")), "term 4, no leader", 0),
        ] {
            let nodes = [("p1", (3, "leader", Some("p1"))), ("p2", other)];
            let nodes = nodes.map(|(name, (term, role, leader))| ProcessStatus {
                term: Some(term),
                raft_role: Some(role.into()),
                leader: leader.map(String::from),
                ..ProcessStatus::new(name, Role::Product, ([127, 0, 0, 1], 1).into())
            });
            let status = ClusterStatus { cluster: "x".into(), data: "d".into(), processes: nodes.into() };
            assert_eq!(groups(&status, &Checkup::default()), [format!("product group: {summary}")]);
            assert_eq!(table(&status, &Checkup::default()).matches("LEADER").count(), leaders);
        }
    }

    #[test]
    fn the_table_marks_the_leader_and_dead_processes() {
        let address = || ([127, 0, 0, 1], 7201).into();
        let mut leader = ProcessStatus::new("product-1", Role::Product, address());
        leader.set_condition(Condition::Up);
        leader.ready = true;
        leader.raft_role = Some("leader".into());
        leader.term = Some(3);
        let mut dead = ProcessStatus::new("product-2", Role::Product, address());
        dead.not_ready_because = Some("exited: SIGKILL".into());
        let processes = vec![leader, dead];
        let status = ClusterStatus { cluster: "x".into(), data: "d".into(), processes };
        let text = table(&status, &Checkup::default());
        assert!(text.contains("LEADER") && text.contains("dead, exited: SIGKILL"), "{text}");
    }
}
