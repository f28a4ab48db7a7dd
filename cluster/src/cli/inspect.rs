//! `inspect`: prints the end of a node's replicated log.

use std::process::ExitCode;

use agora_admin::{Alias, Checksums, Prober, count_names, out};
use agora_proto::admin::LogEntry;
use agora_proto::limits::LOG_PART_ENTRIES;
use agora_runtime::Role;
use anyhow::{Context, anyhow};
use clap::Args;
use serde::Serialize;

use crate::cli::status::{Source, fetch};
use crate::cli::target::{DataArgs, SourceArgs};

#[derive(Debug, Args)]
pub struct InspectArgs {
    /// A node, like `product-2`, `customer-1` or `financial`, or its current role, as for `kill`.
    node: String,
    /// Print the log from this index or slot on [default: its last 50 entries]
    #[arg(long, value_name = "INDEX")]
    from: Option<u64>,
    /// Print one JSON object for each entry.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: DataArgs,
}

#[derive(Serialize)]
struct Line<'a> {
    index: u64,
    term: u64,
    committed: bool,
    commands: &'a [String],
}

pub async fn inspect(InspectArgs { node, from, json, cluster }: InspectArgs) -> anyhow::Result<ExitCode> {
    let node = match Alias::parse(&node) {
        Some(alias) => fetch(&Source::of(&cluster)?, Checksums::Skip).await?.resolve(alias)?,
        None => node,
    };
    let config = SourceArgs::new(cluster.data, cluster.config).cluster_file().await?;
    let nodes = || config.processes().filter(|(role, ..)| role.is_group());
    let (role, _, address) = nodes().find(|(_, name, _)| *name == node).with_context(|| {
        format!(
            "{node:?} is no node with a log; those are {}",
            Vec::from_iter(nodes().map(|it| it.1)).join(", ")
        )
    })?;
    let prober = Prober::for_cluster(&config)?;
    let read = async |from| {
        let part = prober.read_log(role, address, (from, LOG_PART_ENTRIES)).await;
        part.map_err(|why| anyhow!("can't read the log of {node}: {why}"))
    };
    let print = |entries: &[LogEntry]| {
        entries.iter().try_for_each(|entry| line(entry, json).map(|line| out::line(&line)))
    };
    let tail = read(None).await?;
    if !json {
        let (index, term) = if role == Role::Customer { ("SLOT", "EPOCH") } else { ("INDEX", "TERM") };
        out::line(&format!("{index:>9}  {term:>5}  {:<11}  COMMANDS", "STATE"));
    }
    let Some(mut next) = from else { return Ok(print(&tail).map(|()| ExitCode::SUCCESS)?) };
    // A log under load has no end, so stop at the one that it had at first.
    let end = tail.last().map_or(0, |last| last.index);
    if next > end {
        out::note(&format!("The log of {node} ends at {end}."));
    }
    while next <= end {
        let part = read(Some(next)).await?;
        let Some((first, last)) = part.first().zip(part.last()) else { break };
        if first.index > next.max(1) {
            out::note(&format!(
                "The entries before {} are purged: the state holds their effects.",
                first.index
            ));
        }
        print(&part)?;
        next = last.index + 1;
    }
    Ok(ExitCode::SUCCESS)
}

fn line(LogEntry { index, term, committed, commands }: &LogEntry, json: bool) -> serde_json::Result<String> {
    if json {
        return serde_json::to_string(&Line { index: *index, term: *term, committed: *committed, commands });
    }
    let state = if *committed { "committed" } else { "uncommitted" };
    Ok(format!("{index:>9}  {term:>5}  {state:<11}  {}", count_names(commands)))
}
