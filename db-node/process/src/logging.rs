//! Logging: structured lines on standard error, which a launcher turns into one file per process.

use tracing_subscriber::EnvFilter;

/// Starts logging; later calls do nothing. `AGORA_LOG` is the filter, as in `info,agora_group=debug`
/// (default: `info`, but `warn` for libraries). `AGORA_LOG_FORMAT=json` selects JSON lines.
pub fn init_logging() {
    let default = "info,openraft=off,sled=warn,fjall=warn,lsm_tree=warn,sfa=warn,h2=warn,hyper=warn,tonic=warn,tower=warn";
    let filter = std::env::var("AGORA_LOG")
        .ok()
        .and_then(|text| EnvFilter::try_new(text).ok())
        .unwrap_or_else(|| EnvFilter::new(default));
    // Reporting a write error would panic if standard error is closed.
    let lines = tracing_subscriber::fmt().log_internal_errors(false);
    let lines = lines.with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false);
    let started = match std::env::var("AGORA_LOG_FORMAT").as_deref() {
        Ok("json") => lines.json().try_init(),
        _ => lines.try_init(),
    };
    // Fails only if logging is already set up, as in tests.
    drop(started);
}
