//! The process's metrics, in Prometheus's text format.
//!
//! A series is never removed, so callers take label values only from bounded sets, such as routes and members.

use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

/// The inclusive upper bounds of every histogram's buckets.
const BUCKET_SECONDS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.002, 0.003, 0.005, 0.0075, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 10.0,
];
/// Samples queue up until they are counted into their buckets, so this bounds their memory when nobody scrapes.
const UPKEEP_PERIOD: Duration = Duration::from_secs(1);

static METRICS: OnceLock<Result<PrometheusHandle, String>> = OnceLock::new();

/// Starts recording, with these labels on every metric. Later calls do nothing.
///
/// # Errors
/// The process has another recorder, or can't start a thread.
pub fn install(labels: &[(&str, &str)]) -> anyhow::Result<()> {
    let installed = METRICS.get_or_init(|| start(labels).map_err(|error| error.to_string()));
    installed.as_ref().map(drop).map_err(|why| anyhow::anyhow!("can't record metrics: {why}"))
}

fn start(labels: &[(&str, &str)]) -> anyhow::Result<PrometheusHandle> {
    let builder = PrometheusBuilder::new().set_buckets(&BUCKET_SECONDS)?;
    let builder =
        labels.iter().fold(builder, |builder, &(name, value)| builder.add_global_label(name, value));
    let handle = builder.install_recorder()?;
    super::catalog::describe();
    metrics::gauge!("process_start_time_seconds").set(UNIX_EPOCH.elapsed().unwrap_or_default());
    // A thread, because a node that repairs itself replaces its runtime.
    let upkeep = handle.clone();
    std::thread::Builder::new().name("metrics".into()).spawn(move || {
        loop {
            std::thread::sleep(UPKEEP_PERIOD);
            upkeep.run_upkeep();
        }
    })?;
    Ok(handle)
}

/// All metrics in Prometheus's text format; none before [`install`].
pub fn render() -> String {
    let Some(Ok(handle)) = METRICS.get() else { return String::new() };
    if let Some(kibibytes) = resident_kibibytes() {
        metrics::gauge!("process_resident_memory_bytes").set(1024.0 * kibibytes);
    }
    handle.render()
}

fn resident_kibibytes() -> Option<f64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_histogram_has_its_help_the_common_label_and_cumulative_buckets() {
        install(&[("database", "product")]).unwrap();
        [0.25, 0.5, 60.0]
            .into_iter()
            .for_each(|took| metrics::histogram!("agora_fsync_seconds").record(took));
        let text = render();
        assert!(text.contains("# HELP agora_fsync_seconds Latency of fsync"), "{text}");
        for (bound, count) in [("0.1", 0), ("0.25", 1), ("1", 2), ("10", 2), ("+Inf", 3)] {
            let line = format!("agora_fsync_seconds_bucket{{database=\"product\",le=\"{bound}\"}} {count}\n");
            assert!(text.contains(&line), "{text}");
        }
    }
}
