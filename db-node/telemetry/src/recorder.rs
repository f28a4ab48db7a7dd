//! The process's one metrics recorder.

use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;

use crate::registry::Registry;

static RECORDER: OnceLock<Option<Arc<Registry>>> = OnceLock::new();

/// Starts recording, with these labels on every metric. Later calls do nothing.
///
/// # Errors
/// The process has another recorder.
pub fn install(labels: &[(&str, &str)]) -> anyhow::Result<()> {
    let installed = RECORDER.get_or_init(|| {
        let registry = Arc::new(Registry::new(labels));
        metrics::set_global_recorder(Arc::clone(&registry)).ok()?;
        crate::catalog::describe();
        metrics::gauge!("process_start_time_seconds").set(UNIX_EPOCH.elapsed().unwrap_or_default());
        Some(registry)
    });
    anyhow::ensure!(installed.is_some(), "a metrics recorder is already installed in this process");
    Ok(())
}

/// All metrics in Prometheus's text format; none before [`install`].
pub fn render() -> String {
    let Some(Some(registry)) = RECORDER.get() else { return String::new() };
    if let Some(kibibytes) = resident_kibibytes() {
        metrics::gauge!("process_resident_memory_bytes").set(1024.0 * kibibytes);
    }
    registry.render()
}

fn resident_kibibytes() -> Option<f64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse().ok()
}
