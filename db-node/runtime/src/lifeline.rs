//! Parent-death detection: a launched process exits with its launcher.
//!
//! The launcher holds the write end of the child's standard input and never writes to it. When it dies, even
//! by SIGKILL, the child reads EOF and stops. This needs only pipes, so it is portable.

use std::io::Read;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

/// The environment variable by which a launcher tells its child to watch standard input.
pub const LIFELINE_VARIABLE: &str = "AGORA_LIFELINE";

/// The grace period of an orphaned process.
pub const ORPHANS_END_WITHIN: Duration = Duration::from_secs(5);

/// Whether a launcher has started this process, which then shares the machine with the rest of the cluster.
pub fn is_launched() -> bool {
    std::env::var_os(LIFELINE_VARIABLE).is_some()
}

/// Cancels the token when the launcher exits. Does nothing without a launcher.
pub fn watch_lifeline(stop: CancellationToken) {
    if !is_launched() {
        return;
    }
    // A dedicated thread: a blocked read on tokio's pool would hold up the runtime's shutdown.
    let watch = move || {
        let mut buffer = [0_u8; 64];
        let mut input = std::io::stdin().lock();
        while matches!(input.read(&mut buffer), Ok(n) if n > 0) {}
        tracing::warn!("the launcher exited: stopping");
        stop.cancel();
        // No launcher is left to kill this process if its shutdown hangs.
        std::thread::sleep(ORPHANS_END_WITHIN);
        std::process::exit(1);
    };
    if let Err(error) = std::thread::Builder::new().name("lifeline".into()).spawn(watch) {
        tracing::error!(%error, "can't watch the launcher's pipe: this process will outlive its launcher");
    }
}
