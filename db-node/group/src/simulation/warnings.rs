//! What simulated members warn of, for tests that want them to.

use std::io::{Read, Seek};
use std::sync::Arc;

use super::tests::show_logs;

/// The warnings and errors that this crate logs on this thread meanwhile, a line for each.
pub(super) fn during(simulation: impl FnOnce()) -> String {
    // While there is only one subscriber, a line that another thread comes to first is switched off for all.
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
