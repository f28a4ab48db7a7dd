//! Shows or captures the log output of simulated members.

use std::io::{Read, Seek};
use std::sync::Arc;

use tracing_subscriber::EnvFilter;

pub(super) fn show_logs() {
    // Off unless `AGORA_LOG` is set, because injected faults log many errors.
    let filter = EnvFilter::try_from_env("AGORA_LOG").unwrap_or_else(|_| EnvFilter::new("off"));
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
}

/// Captures the members' warnings and errors on this thread, one per line.
pub(super) fn during(simulation: impl FnOnce()) -> String {
    // With only one subscriber, `tracing` disables a callsite globally if another thread hits it first.
    show_logs();
    let mut file = Arc::new(tempfile::tempfile().unwrap());
    let subscriber = tracing_subscriber::fmt().with_env_filter("agora_group=warn").with_ansi(false);
    tracing::subscriber::with_default(subscriber.with_writer(Arc::clone(&file)).finish(), simulation);
    let mut lines = String::new();
    file.rewind().unwrap();
    file.read_to_string(&mut lines).unwrap();
    print!("{lines}");
    lines
}
