//! `kill`, `pause`, `resume`, `restart`, `replace-node`, `add-node`, `remove-node`: a wish to the launcher that runs.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use agora_process::Role;

use crate::cli::{INTERRUPTED, out};
use crate::control::{Request, Response, call};
use crate::status::ProcessStatus;

/// How often it is looked how far the nodes have come.
const LOOK_EVERY: Duration = Duration::from_millis(500);

pub async fn steer(data: &Path, request: Request, done: &str) -> anyhow::Result<ExitCode> {
    match call(data, &request).await? {
        Response::Done(name) => out::line(&format!("{name}: {done}")),
        Response::Told(what) => out::line(&what),
        Response::Status(_) | Response::Error(_) | Response::Stopping => {}
    }
    Ok(ExitCode::SUCCESS)
}

/// The same, and tells on the way what database nodes say that are not ready.
pub async fn steer_and_tell(data: &Path, request: Request, done: &str) -> anyhow::Result<ExitCode> {
    tokio::select! {
        steered = steer(data, request, done) => steered,
        () = tell(data) => Ok(ExitCode::FAILURE),
        Ok(()) = tokio::signal::ctrl_c() => {
            // Who takes it for called off, and names the leader once more, takes away a second node.
            out::note("stopped waiting; the launcher continues the change, and `agora status` shows its progress");
            Ok(ExitCode::from(INTERRUPTED))
        }
    }
}

/// Tells for ever what database nodes say that are not ready, whenever that changes.
pub async fn tell(data: &Path) {
    let mut told: BTreeMap<String, String> = BTreeMap::new();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Ok(Response::Status(status)) = call(data, &Request::Status { checksums: false, at: None }).await
        else {
            continue;
        };
        let is_node = |process: &&ProcessStatus| {
            matches!(process.role, Role::Customer | Role::Product) && !process.ready
        };
        let late = status.processes.iter().filter(is_node);
        for (name, says) in late.filter_map(says) {
            if told.get(&name) != Some(&says) {
                out::note(&format!("waiting: {name}: {says}"));
                told.insert(name, says);
            }
        }
    }
}

fn says(process: &ProcessStatus) -> Option<(String, String)> {
    // A node that the command itself has stopped is not waited for.
    let why =
        process.not_ready_because.as_ref().filter(|_| process.pid.is_some() || process.died.is_some())?;
    let applied = process.applied.map(|applied| format!(" (applied {applied})")).unwrap_or_default();
    Some((process.name.clone(), format!("{why}{applied}")))
}
