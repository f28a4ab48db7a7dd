//! The line from a launcher to each of its processes: their standard input.
//!
//! When the launcher dies, even by SIGKILL, the child reads EOF and stops. Until then the line carries the launcher's
//! [`Orders`] as lines of JSON, and the child confirms each with one byte. So only a process's own launcher can inject a
//! network fault into it, and no fault outlasts that launcher.

use std::fs::File;
use std::io::{self, BufRead, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use agora_net::faults::{self, Orders};
use tokio_util::sync::CancellationToken;

use crate::recorder;

/// The environment variable by which a launcher tells its child to watch standard input. Its value may be the first
/// orders, which then hold before the child dials anybody.
pub const LIFELINE_VARIABLE: &str = "AGORA_LIFELINE";

/// The grace period of an orphaned process.
pub const ORPHANS_END_WITHIN: Duration = Duration::from_secs(5);

/// Whether a launcher has started this process, which then shares the machine with the rest of the cluster.
pub fn is_launched() -> bool {
    std::env::var_os(LIFELINE_VARIABLE).is_some()
}

/// Obeys the launcher, and cancels the token when it exits. Does nothing without a launcher.
pub fn watch_lifeline(stop: CancellationToken) {
    let Ok(first) = std::env::var(LIFELINE_VARIABLE) else { return };
    obey(&first);
    // A dedicated thread: a blocked read on tokio's pool would hold up the runtime's shutdown.
    let watch = move || {
        let confirm = || File::from(io::stdin().as_fd().try_clone_to_owned()?).write_all(b"\n");
        for line in io::stdin().lock().lines().map_while(Result::ok) {
            obey(&line);
            // It fails only if the launcher is gone, which the next read shows.
            confirm().ok();
        }
        tracing::warn!("the launcher exited: stopping");
        faults::obey(Orders::default());
        stop.cancel();
        // No launcher is left to kill this process if its shutdown hangs.
        std::thread::sleep(ORPHANS_END_WITHIN);
        std::process::exit(1);
    };
    if let Err(error) = std::thread::Builder::new().name("lifeline".into()).spawn(watch) {
        tracing::error!(%error, "can't watch the launcher's pipe: this process will outlive its launcher");
    }
}

/// A process that a fault names says so in its log and in traces.
fn obey(line: &str) {
    let Ok(orders) = serde_json::from_str::<Orders>(line) else { return };
    let own = |Orders { me, faults, .. }: &Orders| {
        let own = faults.describe().into_iter().filter(|(names, _)| names.contains(&me.as_str()));
        Vec::from_iter(own.map(|(_, words)| words)).join("; ")
    };
    let now = own(&orders);
    if own(&faults::obey(orders)) != now {
        tracing::warn!(faults = now, "the launcher has changed this process's network");
        recorder::network(&now);
    }
}
