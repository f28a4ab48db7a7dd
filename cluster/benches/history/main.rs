//! How a customer group of three nodes scales with its purchases: memory, disk, pages of history, restart,
//! catch-up and audit.
//!
//! `cargo bench -p agora --bench history`. Linux only. `AGORA_PURCHASES` lists the sizes. Loading takes over an
//! hour, so `AGORA_DATA` may name a directory to keep, from which a later run continues.

mod shop;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use agora_admin::{Checksums, Ports};
use agora_launcher::{Cluster, StartOptions};
use agora_runtime::{ClusterConfig, Role};
use anyhow::{Context, Result, bail, ensure};
use tokio::process::Command;
use tokio::time::sleep;

use shop::Shop;

const PROGRAM: &str = env!("CARGO_BIN_EXE_agora");
const SIZES: &str = "1000000,10000000";
/// Also the number of runs of each measurement.
const NODES: usize = 3;
const RUN: Duration = Duration::from_secs(10);
/// For compaction and writeback to end.
const SETTLE: Duration = Duration::from_secs(10);
const READY_WITHIN: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let sizes = std::env::var("AGORA_PURCHASES").unwrap_or_else(|_| SIZES.into());
    let sizes: Vec<u64> =
        sizes.split(',').map(str::parse).collect::<Result<_, _>>().context("AGORA_PURCHASES")?;
    let temporary = tempfile::tempdir()?;
    let data = std::env::var_os("AGORA_DATA").map_or_else(|| temporary.path().into(), PathBuf::from);
    let mut options = match data.join("cluster.toml") {
        kept if kept.exists() => StartOptions::new(ClusterConfig::read(&kept)?),
        _ => new_cluster(&data)?,
    };
    (options.program, options.ready_within) = (Some(PROGRAM.into()), READY_WITHIN);
    let cluster = options.start().await?;
    let measured = tokio::select! {
        measured = measure(&cluster, &sizes) => measured,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    cluster.stop().await;
    measured
}

fn new_cluster(data: &Path) -> Result<StartOptions> {
    let mut options = StartOptions::standard(data, Ports::Free)?;
    let ClusterConfig { customer, product, buyer, seller, financial, .. } = &mut options.config;
    customer.truncate(NODES);
    [product, buyer, seller].into_iter().for_each(|processes| processes.truncate(1));
    financial.approval_rate = 1.0;
    Ok(options)
}

async fn measure(cluster: &Cluster, sizes: &[u64]) -> Result<()> {
    let config = cluster.config();
    // Frontends would delete old reservations during the measurements.
    cluster.kill(&config.buyer[0].name).await?;
    cluster.kill(&config.seller[0].name).await?;
    let nodes: Vec<_> = config.customer.iter().map(|node| node.name.as_str()).collect();
    let mut shop = Shop::open(&config).await?;
    for &size in sizes {
        let started = Instant::now();
        let added = shop.buy_up_to(size).await?;
        println!("\n{size} purchases, loaded at {:.0}/s", added as f64 / started.elapsed().as_secs_f64());
        sleep(SETTLE).await;
        print("RAM after loading, MiB", memory_of(cluster, &nodes, "VmRSS")?);
        print("peak RAM, MiB", memory_of(cluster, &nodes, "VmHWM")?);
        print("product node's RAM, MiB", memory_of(cluster, &[&config.product[0].name], "VmRSS")?);
        print("ledger's RAM, MiB", memory_of(cluster, &[&config.financial.members[0].name], "VmRSS")?);
        let status = cluster.status(Checksums::Skip).await;
        print("disk, MiB", status.of_role(Role::Customer).flat_map(|it| it.disk_bytes).map(mebibytes));

        let pages = each(&nodes, async |_| shop.page_latency_p99(RUN).await).await?;
        print("p99 of a page, ms", pages.iter().map(|latency| latency.as_secs_f64() * 1e3));
        print("restart, s", each(&nodes, async |node| restart(cluster, node).await).await?);
        print("catch-up, s", each(&nodes, async |node| catch_up(cluster, node).await).await?);
        print("peak RAM in catch-up, MiB", memory_of(cluster, &nodes, "VmHWM")?);
        let audits = each(&nodes, async |_| audit(&config, size).await).await?;
        print("audit, s", audits.iter().map(|(seconds, _)| *seconds));
        print("audit's peak RAM, MiB", audits.iter().map(|(_, memory)| *memory));
    }
    Ok(())
}

async fn each<T>(nodes: &[&str], run: impl AsyncFn(&str) -> Result<T>) -> Result<Vec<T>> {
    let mut results = Vec::new();
    for node in nodes {
        results.push(run(node).await?);
    }
    Ok(results)
}

/// Seconds from the start of a killed node until it is ready.
async fn restart(cluster: &Cluster, node: &str) -> Result<f64> {
    cluster.kill(node).await?;
    sleep(Duration::from_secs(1)).await;
    let started = Instant::now();
    cluster.restart(node).await?;
    cluster.wait_ready_of(&[node], READY_WITHIN).await?;
    Ok(started.elapsed().as_secs_f64())
}

/// Seconds until a node with an empty disk is ready.
async fn catch_up(cluster: &Cluster, node: &str) -> Result<f64> {
    let started = Instant::now();
    cluster.replace_node(node, READY_WITHIN).await?;
    let seconds = started.elapsed().as_secs_f64();
    sleep(SETTLE).await;
    Ok(seconds)
}

/// Seconds and peak MiB of an audit, which must balance.
async fn audit(config: &ClusterConfig, purchases: u64) -> Result<(f64, f64)> {
    let (started, mut command) = (Instant::now(), Command::new(PROGRAM));
    command.args(["audit", "--json", "--config"]).arg(config.data.join("cluster.toml"));
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    let (pid, mut peak) = (child.id().context("the audit has no process id")?, 0.0);
    let mut output = std::pin::pin!(child.wait_with_output());
    let output = loop {
        match tokio::time::timeout(POLL_INTERVAL, &mut output).await {
            Ok(output) => break output?,
            Err(_) => peak = memory(pid, "VmHWM").unwrap_or(peak),
        }
    };
    ensure!(output.status.success(), "the audit failed: {}", String::from_utf8_lossy(&output.stderr));
    let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    ensure!(report["purchases"] == purchases && report["charges"] == purchases, "the audit found {report}");
    Ok((started.elapsed().as_secs_f64(), peak))
}

fn memory_of(cluster: &Cluster, names: &[&str], field: &str) -> Result<Vec<f64>> {
    let of = |name: &&str| match cluster.watch(name)?.borrow().pid() {
        Some(pid) => memory(pid, field),
        None => bail!("{name} is down"),
    };
    names.iter().map(of).collect()
}

/// A field of a process's status, in MiB.
fn memory(pid: u32, field: &str) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with(field));
    let kibibytes: u64 =
        line.and_then(|line| line.split_whitespace().nth(1)).context("no such field")?.parse()?;
    Ok(mebibytes(kibibytes << 10))
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Prints the median and the range.
fn print(what: &str, values: impl IntoIterator<Item = f64>) {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    if let (Some(least), Some(most)) = (values.first(), values.last()) {
        println!("{what:>26}: {:.2} ({least:.2} to {most:.2})", values[values.len() / 2]);
    }
}
