//! Commands that are one request to the launcher: `kill`, `pause`, `resume`, `restart` and membership
//! changes.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_admin::internal::ProcessStatus;
use agora_admin::{Checksums, INTERRUPTED, out};
use agora_launcher::Request;
use agora_launcher::internal::{Response, call, fetch_status};

use crate::cli::target::DataArgs;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A reason in which only numbers change is printed at this interval.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn send(cluster: &DataArgs, request: Request, done: &str) -> anyhow::Result<ExitCode> {
    send_to(&cluster.launcher().await?, request, done).await
}

async fn send_to(data: &Path, request: Request, done: &str) -> anyhow::Result<ExitCode> {
    match call(data, &request).await? {
        Response::Done(name) => out::line(&format!("{name}: {done}")),
        Response::Told(what) => out::line(&what),
        _ => {}
    }
    Ok(ExitCode::SUCCESS)
}

/// Like [`send`], and prints progress while it waits.
pub async fn send_with_progress(data: &Path, request: Request, done: &str) -> anyhow::Result<ExitCode> {
    tokio::select! {
        outcome = send_to(data, request, done) => outcome,
        () = print_progress(data) => Ok(ExitCode::FAILURE),
        Ok(()) = tokio::signal::ctrl_c() => {
            // A user who assumed it was cancelled might repeat it with `product-leader`, and remove a second
            // node.
            out::note("stopped waiting; the launcher continues the change, and `agora status` shows its progress");
            Ok(ExitCode::from(INTERRUPTED))
        }
    }
}

/// Prints why each database node is not ready, whenever that changes. Never returns.
pub async fn print_progress(data: &Path) {
    let mut printed: BTreeMap<String, (String, Instant)> = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Ok(status) = fetch_status(data, Checksums::Skip).await else {
            continue;
        };
        let is_node = |process: &&ProcessStatus| process.role.is_group() && !process.ready;
        let late = status.processes.iter().filter(is_node);
        for (name, reason) in late.filter_map(reason) {
            let words = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
            let is_new = |(last, at): &(String, Instant)| {
                *last != reason && (words(last) != words(&reason) || at.elapsed() >= REPEAT_INTERVAL)
            };
            if printed.get(&name).is_none_or(is_new) {
                out::note(&format!("waiting: {name}: {reason}"));
                printed.insert(name, (reason, Instant::now()));
            }
        }
    }
}

fn reason(process: &ProcessStatus) -> Option<(String, String)> {
    // Skip a node that the command itself has stopped.
    let why =
        process.not_ready_because.as_ref().filter(|_| process.pid.is_some() || process.died.is_some())?;
    let applied = process.applied.map(|applied| format!(" (applied {applied})")).unwrap_or_default();
    Some((process.name.clone(), format!("{why}{applied}")))
}
