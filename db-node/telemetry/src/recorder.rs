//! The process's one metrics recorder.

use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

const BUCKET_SECONDS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.002, 0.003, 0.005, 0.0075, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 10.0,
];
/// Samples are kept one by one until they are put into buckets at this interval.
const UPKEEP: Duration = Duration::from_secs(1);

static RECORDER: OnceLock<Option<PrometheusHandle>> = OnceLock::new();

/// Starts recording, with these labels on every metric. Later calls do nothing.
///
/// # Errors
/// The process has another recorder.
pub fn install(labels: &[(&str, &str)]) -> anyhow::Result<()> {
    let installed = RECORDER.get_or_init(|| {
        let builder = PrometheusBuilder::new().set_buckets(&BUCKET_SECONDS).ok()?;
        let builder =
            labels.iter().fold(builder, |builder, (key, value)| builder.add_global_label(*key, *value));
        let handle = builder.install_recorder().ok()?;
        crate::catalog::describe();
        metrics::gauge!("process_start_time_seconds").set(UNIX_EPOCH.elapsed().unwrap_or_default());
        let kept = handle.clone();
        let upkeep = move || loop {
            std::thread::sleep(UPKEEP);
            kept.run_upkeep();
        };
        std::thread::Builder::new().name("metrics".into()).spawn::<_, ()>(upkeep).ok()?;
        Some(handle)
    });
    anyhow::ensure!(installed.is_some(), "a metrics recorder is already installed in this process");
    Ok(())
}

/// All metrics in Prometheus's text format; none before [`install`].
pub fn render() -> String {
    let Some(Some(handle)) = RECORDER.get() else { return String::new() };
    if let Some(kibibytes) = resident_kibibytes() {
        metrics::gauge!("process_resident_memory_bytes").set(1024.0 * kibibytes);
    }
    handle.render()
}

fn resident_kibibytes() -> Option<f64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse().ok()
}
