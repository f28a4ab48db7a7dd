//! Commands that are one request to the launcher: `kill`, `pause`, `resume`, `restart`, network faults and membership
//! changes.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use agora_admin::{Checksums, INTERRUPTED, ProcessStatus, out};
use agora_launcher::{Request, Response, call, fetch_status};

use crate::cli::target::DataArgs;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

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

/// Prints a line whenever the cluster's progress has changed, at most one every few seconds. Never returns.
pub async fn print_progress(data: &Path) {
    let mut printed = None;
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let line = fetch_status(data, Checksums::Skip).await.ok().and_then(|it| progress(&it.processes));
        if let Some(line) = line.filter(|line| printed.as_ref() != Some(line)) {
            out::note(printed.insert(line));
        }
    }
}

/// How many local processes are ready, and the commonest reason of the nodes that are not. Frontends only wait for those.
fn progress(processes: &[ProcessStatus]) -> Option<String> {
    // Skip a node that the command itself has stopped.
    let local: Vec<_> = processes.iter().filter(|it| it.pid.is_some() || it.died.is_some()).collect();
    let mut reasons = BTreeMap::<_, Vec<_>>::new();
    for process in local.iter().filter(|process| !process.ready) {
        let why = process.not_ready_because.as_deref().unwrap_or_default();
        reasons.entry((process.role.is_group(), why)).or_default().push(*process);
    }
    let ((_, why), waiting) = reasons.into_iter().max_by_key(|((is_node, _), all)| (*is_node, all.len()))?;
    let who = match waiting.as_slice() {
        [ProcessStatus { name, applied: Some(applied), .. }] => format!("{name} (applied {applied})"),
        all => all.iter().map(|process| process.name.as_str()).collect::<Vec<_>>().join(", "),
    };
    let ready = local.iter().filter(|process| process.ready).count();
    Some(format!("{ready} of {} processes are ready; {who}: {why}", local.len()))
}

#[cfg(test)]
mod tests {
    use agora_runtime::Role;

    use super::*;

    #[test]
    fn progress_is_one_line_with_the_commonest_reason_of_the_nodes() {
        let process = |name: &str, role, why: Option<&str>| ProcessStatus {
            pid: Some(7),
            ready: why.is_none(),
            not_ready_because: why.map(Into::into),
            ..ProcessStatus::new(name, role, ([127, 0, 0, 1], 1).into())
        };
        let mut all = vec![process("c1", Role::Customer, None)];
        assert_eq!(progress(&all), None);
        all.extend(["b1", "b2", "b3"].map(|name| process(name, Role::Buyer, Some("503"))));
        all.push(ProcessStatus { applied: Some(9), ..process("c2", Role::Customer, Some("behind")) });
        assert_eq!(progress(&all).unwrap(), "1 of 5 processes are ready; c2 (applied 9): behind");
        all.extend(["p1", "p2"].map(|name| process(name, Role::Product, Some("no leader"))));
        assert_eq!(progress(&all).unwrap(), "1 of 7 processes are ready; p1, p2: no leader");
    }
}
