//! `up`: runs a cluster in the foreground until it is stopped.

mod events;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use agora_admin::addresses::{HIGHEST_BASE, STANDARD_BASE, belongs_here, standard};
use agora_admin::certificates::on_disk;
use agora_admin::{
    Checksums, ClusterError, Condition, Endpoints, INTERRUPTED, ProcessStatus, interrupted, listen, out,
    tier_name, time,
};
use agora_console::Mode;
use agora_launcher::{Cluster, READY_WITHIN, StartOptions, check_socket_path, serve_control, supervise};
use agora_net::{HostPort, Validity};
use agora_runtime::{ClusterConfig, Role, Tls};
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use self::events::{print_event, print_events};
use crate::cli::console::{check_port, serve_console};
use crate::cli::request::print_progress;
use crate::cli::target::DEFAULT_DATA;

/// Generous, because large databases load slowly and other machines are started separately.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(600);
const PRINT_TIMEOUT: Duration = Duration::from_secs(1);
const RESOLVE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct UpArgs {
    /// Use this cluster file instead of the default local cluster. Starts the processes whose addresses
    /// belong to this machine.
    #[arg(long, value_name = "FILE", conflicts_with = "base_port")]
    config: Option<PathBuf>,
    /// Base port of the default cluster. At 7000: customer nodes 7101.., product nodes 7201.., financial
    /// service 8000, seller frontends 8101.., buyer frontends 8201... [default: 7000]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=HIGHEST_BASE.into()))]
    base_port: Option<u16>,
    /// Directory for the databases, logs and active cluster file. Reusing a directory resumes its cluster,
    /// with the same configuration unless --config or --base-port is given. [default: data, or the cluster
    /// file's setting]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Time limit for all processes to become ready, like `90s`. After it, or once the rest have exited, a
    /// majority of each group and one frontend of each kind is enough [default: 30s, and 10m for a
    /// majority]
    #[arg(long, value_name = "TIME", value_parser = time)]
    ready_within: Option<Duration>,
    /// The console's port on 127.0.0.1 [default: a free one]
    #[arg(long, value_name = "PORT")]
    console_port: Option<u16>,
    /// Print one line of JSON when ready, instead of text.
    #[arg(long)]
    json: bool,
}

pub async fn up(args: UpArgs) -> anyhow::Result<ExitCode> {
    let shutdown = listen()?;
    let stop = &shutdown.stop;
    let mut options = StartOptions::new(cluster_file(&args)?);
    options.shutdown = shutdown.clone();
    check_port(args.console_port)?;
    check_socket_path(&options.config.data)?;
    options.config.refuse_exposure()?;
    out::warning(options.config.plaintext_warning());
    let names = wait_for_names(&options.config, args.ready_within.unwrap_or(QUORUM_TIMEOUT));
    if stop.run_until_cancelled(names).await.is_none() {
        return Ok(interrupted());
    }
    check_certificates(&options.config)?;
    let started = std::time::Instant::now();
    let cluster = options.begin().await?;
    let mut was_ready = false;
    let all_within = args.ready_within.unwrap_or(READY_WITHIN);
    let enough_within = args.ready_within.unwrap_or(QUORUM_TIMEOUT);
    let mut control = None;
    let served = async {
        control = Some(serve_control(cluster.clone(), stop.clone())?);
        let config = cluster.config();
        let missing = tokio::select! {
            missing = wait_for_startup(&cluster, all_within, enough_within) => missing?,
            () = print_progress(&config.data) => return Ok(()),
            () = stop.cancelled() => return Ok(()),
        };
        // Only now, so that it can't take a port that a process is about to bind.
        let mode = Mode::Operate(Arc::new(cluster.clone()));
        let console = serve_console(cluster.clone(), args.console_port, mode).await?;
        was_ready = true;
        supervise(&cluster, print_event);
        let databases = cluster.status_of_groups().await;
        print(
            announcement(&cluster, console.url().to_owned(), &missing, started.elapsed(), args.json).await?,
        )
        .await;
        missing.iter().for_each(|why| out::note(&why.to_string()));
        stop.run_until_cancelled(print_events(&cluster, databases)).await;
        anyhow::Ok(())
    };
    let served = served.await;
    if was_ready && !args.json {
        print("stopping".into()).await;
    }
    let killed = cluster.stop().await;
    drop(control);
    if !killed.is_empty() {
        out::note(&format!("had to be killed: {}", killed.join(", ")));
    }
    served?;
    if !was_ready {
        return Ok(interrupted());
    }
    Ok(if shutdown.hurry.is_cancelled() { ExitCode::from(INTERRUPTED) } else { ExitCode::SUCCESS })
}

/// Returns why some processes are not ready. An alarm is no reason to give up, since its remedy needs a running cluster.
async fn wait_for_startup(
    cluster: &Cluster,
    all_within: Duration,
    enough_within: Duration,
) -> Result<Vec<ClusterError>, ClusterError> {
    let failure = tokio::select! {
        served = cluster.wait_serving(all_within, enough_within) => match served {
            Err(late @ ClusterError::NotReady { .. }) => late,
            served => return served,
        },
        exits = cluster.wait_for_alarms(all_within) => return Ok(exits),
    };
    let has_alarm =
        cluster.status_of_groups().await.processes.iter().any(|node| node.lasting_alarm().is_some());
    if has_alarm { Ok(vec![failure]) } else { Err(failure) }
}

/// Prints to standard output. A full pipe must not keep the launcher from supervising or from stopping.
async fn print(text: String) {
    drop(timeout(PRINT_TIMEOUT, tokio::task::spawn_blocking(move || out::line(&text))).await);
}

/// Reports bad certificates now, rather than after a timeout. Only a bad admin certificate is fatal, since
/// the launcher can reach no process without it.
fn check_certificates(file: &ClusterConfig) -> anyhow::Result<()> {
    let local = file.processes().filter(|(_, name, address)| belongs_here(file, name, address));
    for name in std::iter::once(Tls::ADMIN).chain(local.map(|(_, name, _)| name)) {
        for validity in on_disk(file, name) {
            match validity {
                Validity::Invalid(why) if name == Tls::ADMIN => anyhow::bail!(why),
                Validity::Invalid(why) | Validity::Expiring(why) => {
                    out::warning(Some(format!("{name}: {why}")))
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// While no process is known to belong here, waits for the host names that do not resolve.
async fn wait_for_names(file: &ClusterConfig, within: Duration) {
    let (deadline, mut warned) = (Instant::now() + within, BTreeSet::new());
    loop {
        let lookups =
            futures::future::join_all(file.processes().map(async |(.., at)| at.resolve().await)).await;
        let failures: Vec<_> =
            lookups.into_iter().filter_map(|found| Some(found.err()?.to_string())).collect();
        let is_settled =
            failures.is_empty() || file.processes().any(|(_, name, at)| belongs_here(file, name, at));
        let then =
            if is_settled { "taking it for another machine unless it resolves soon" } else { "retrying" };
        for failure in failures {
            out::warning(warned.insert(failure.clone()).then(|| format!("{failure}; {then}")));
        }
        if is_settled || Instant::now() >= deadline {
            return;
        }
        sleep(RESOLVE_INTERVAL).await;
    }
}

fn cluster_file(args: &UpArgs) -> anyhow::Result<ClusterConfig> {
    let data = args.data.clone().unwrap_or_else(|| PathBuf::from(DEFAULT_DATA));
    let last = data.join("cluster.toml");
    let mut file = match (&args.config, args.base_port) {
        (Some(path), _) => ClusterConfig::read(path)?,
        (None, None) if last.exists() => ClusterConfig { data, ..ClusterConfig::read(&last)? },
        (None, base_port) => standard(base_port.unwrap_or(STANDARD_BASE), data)?,
    };
    if let Some(data) = &args.data {
        file.data.clone_from(data);
    }
    Ok(file)
}

/// What `up --json` prints when the cluster is ready.
#[derive(Debug, Serialize)]
struct Ready {
    /// False if an alarm keeps a store from serving.
    ready: bool,
    buyer: Vec<String>,
    seller: Vec<String>,
    customer_db: Vec<String>,
    product_db: Vec<String>,
    financial: String,
    console: String,
    processes: Vec<Started>,
}

#[derive(Debug, Serialize)]
struct Started {
    name: String,
    role: String,
    pid: u32,
    metrics: String,
}

async fn announcement(
    cluster: &Cluster,
    console: String,
    missing: &[ClusterError],
    took: Duration,
    json: bool,
) -> anyhow::Result<String> {
    let status = cluster.status(Checksums::Skip).await;
    let Endpoints { buyer, seller, customer_db, product_db, financial } = cluster.endpoints();
    // A group that has passed the wait may be in an election just now.
    let has_timed_out = missing.iter().any(|failure| matches!(failure, ClusterError::NotReady { .. }));
    let is_out = |role: &Role| {
        status.awaits_operator(*role)
            || has_timed_out
                && status.of_role(*role).any(|node| node.lasting_alarm().is_some())
                && status.of_role(*role).all(|node| !node.ready)
    };
    let out = Role::GROUPS.into_iter().find(is_out);
    if json {
        let started = |process: &ProcessStatus| {
            Some(Started {
                name: process.name.clone(),
                role: process.role.to_string(),
                pid: process.pid?,
                metrics: cluster.config().metrics_url(&process.name, &process.address),
            })
        };
        let processes = status.processes.iter().filter_map(started).collect();
        let ready = Ready {
            ready: out.is_none(),
            buyer,
            seller,
            customer_db,
            product_db,
            financial,
            console,
            processes,
        };
        return Ok(serde_json::to_string(&ready)?);
    }
    let ready = match out {
        Some(role) => format!("The {} can't serve (`agora health` says what to do)", tier_name(role)),
        None => readiness(&status.processes, missing, &cluster.late()),
    };
    let mut lines = vec![format!("{ready}, after {:.1} s.\n", took.as_secs_f64())];
    for (what, at) in [
        ("console", console),
        ("buyers", buyer.join(" ")),
        ("sellers", seller.join(" ")),
        ("customer database", customer_db.join(" ")),
        ("product database", product_db.join(" ")),
        ("financial service", financial),
        ("data and logs", cluster.config().data.display().to_string()),
    ] {
        lines.push(format!("  {what:<18} {at}"));
    }
    let elsewhere: Vec<_> = status
        .processes
        .iter()
        .filter(|p| p.condition == Condition::Elsewhere)
        .map(|p| p.name.as_str())
        .collect();
    if !elsewhere.is_empty() {
        lines.push(format!("  {:<18} {}", "on other machines", elsewhere.join(" ")));
    }
    let usual = standard(STANDARD_BASE, PathBuf::new())?;
    let is_frontend = |(role, ..): &(Role, &str, &HostPort)| !role.is_group();
    if cluster.config().processes().filter(is_frontend).ne(usual.processes().filter(is_frontend)) {
        let (buyer, seller) = (buyer.join(","), seller.join(","));
        lines.push(format!(
            "\nThe clients use the default ports. To use this cluster:\n  export \
             AGORA_BUYER_SERVERS={buyer}\n  export AGORA_SELLER_SERVERS={seller}"
        ));
    }
    if let Some(tls) = &cluster.config().tls {
        lines.push(format!("\nThe clients need the CA:\n  export AGORA_CA_CERT={}", tls.ca.display()));
    }
    let data = &cluster.config().data;
    let is_usual = std::path::absolute(DEFAULT_DATA).is_ok_and(|usual| *data == usual);
    let data_flag = if is_usual { String::new() } else { format!(" --data {}", data.display()) };
    lines.push(format!(
        "\nCtrl-C stops everything. From another terminal, run `agora status{data_flag}`, or likewise \
         health, logs,\nstop, kill, pause, resume, restart, replace-node, add-node or remove-node."
    ));
    Ok(lines.join("\n"))
}

/// Says how many local processes are ready, given the failures of the startup wait.
///
/// A running process that passed the wait counts as ready whatever a later probe says: a healthy node is briefly
/// not ready during an epoch change, as when the last member joins.
fn readiness(processes: &[ProcessStatus], missing: &[ClusterError], timed_out: &[String]) -> String {
    let has_died = |process: &ProcessStatus| {
        missing.iter().any(|it| matches!(it, ClusterError::DiedAtStart { name, .. } if *name == process.name))
    };
    let is_late = |process: &&ProcessStatus| {
        !process.ready
            && (!process.up
                || process.lasting_alarm().is_some()
                || has_died(process)
                || timed_out.contains(&process.name))
    };
    let here = || processes.iter().filter(|process| process.condition != Condition::Elsewhere);
    let late: Vec<&str> = here().filter(is_late).map(|process| process.name.as_str()).collect();
    match late.as_slice() {
        [] => format!("{} processes are ready", here().count()),
        late => format!(
            "{} of {} processes are ready, without {}",
            here().count() - late.len(),
            here().count(),
            late.join(", ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: UpArgs,
    }

    #[test]
    fn the_previous_configuration_is_reused_unless_overridden() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().to_str().unwrap();
        let base = |more: &[&str]| {
            let line = Line::parse_from([&["up", "--data", data][..], more].concat());
            let file = cluster_file(&line.args).unwrap();
            assert_eq!(file.data, directory.path());
            file.financial.members[0].address.port() - 1000
        };
        assert_eq!(base(&[]), STANDARD_BASE);
        // The directory has been moved since the file was written.
        let last = standard(9000, PathBuf::from("/elsewhere")).unwrap();
        std::fs::write(directory.path().join("cluster.toml"), last.to_toml().unwrap()).unwrap();
        assert_eq!((base(&[]), base(&["--base-port", "8000"])), (9000, 8000));
    }

    #[test]
    fn a_node_that_passed_the_startup_wait_counts_as_ready_while_it_runs() {
        let mut nodes = [("customer-1", true), ("customer-2", false)].map(|(name, ready)| {
            let mut node =
                ProcessStatus::new(name, agora_runtime::Role::Customer, ([127, 0, 0, 1], 7101).into());
            node.set_condition(Condition::Up);
            node.ready = ready;
            node
        });
        assert_eq!(readiness(&nodes, &[], &[]), "2 processes are ready");
        let partial = "1 of 2 processes are ready, without customer-2";
        assert_eq!(readiness(&nodes, &[], &["customer-2".into()]), partial);
        nodes[1].set_condition(Condition::Dead);
        assert_eq!(readiness(&nodes, &[], &[]), partial);
    }

    #[test]
    fn the_ready_line_has_the_documented_shape() {
        let ready = Ready {
            ready: true,
            buyer: vec!["http://127.0.0.1:8201".into()],
            seller: vec!["http://127.0.0.1:8101".into()],
            customer_db: vec!["127.0.0.1:7101".into()],
            product_db: vec!["127.0.0.1:7201".into()],
            financial: "http://127.0.0.1:8000".into(),
            console: "http://c/?token=t".into(),
            processes: vec![Started {
                name: "buyer-1".into(),
                role: "buyer".into(),
                pid: 7,
                metrics: "http://m/metrics".into(),
            }],
        };
        assert_eq!(
            serde_json::to_value(ready).unwrap(),
            serde_json::json!({
                "ready": true, "buyer": ["http://127.0.0.1:8201"], "seller": ["http://127.0.0.1:8101"],
                "customer_db": ["127.0.0.1:7101"], "product_db": ["127.0.0.1:7201"],
                "financial": "http://127.0.0.1:8000", "console": "http://c/?token=t",
                "processes": [{"name": "buyer-1", "role": "buyer", "pid": 7, "metrics": "http://m/metrics"}]
            })
        );
    }
}
