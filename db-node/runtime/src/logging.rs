//! Logging to standard error: the filter, the format, and the writer thread.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::sync::OnceLock;

use tracing::Level;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::prelude::*;

use crate::log_queue::{STDERR, flush_log};

/// Starts logging to standard error, which a launcher turns into one file per process. Later calls do nothing.
pub fn init_logging() {
    log_to(BoxMakeWriter::new(std::io::stderr), Level::INFO);
}

/// Starts logging at this level, unless `AGORA_LOG` holds a filter such as `info,agora_group=debug`.
/// `AGORA_LOG_FORMAT=json` selects JSON lines.
pub fn log_to(writer: BoxMakeWriter, default: Level) {
    let asked = std::env::var("AGORA_LOG").ok().and_then(|text| EnvFilter::try_new(text).ok());
    let filter = asked.unwrap_or_else(|| EnvFilter::new(default.as_str()));
    // Libraries print rows, frames and headers below the level of warnings, and openraft its entries at any level.
    let allowed = Targets::new().with_default(Level::WARN).with_target("openraft", LevelFilter::OFF);
    let allowed = allowed.with_targets([("agora", Level::TRACE), ("access", Level::TRACE)]);
    // Reporting a write error would panic if standard error is closed.
    let lines = tracing_subscriber::fmt().log_internal_errors(false);
    let lines = lines.with_env_filter(filter).with_writer(writer).with_ansi(false);
    let started = match std::env::var("AGORA_LOG_FORMAT").as_deref() {
        Ok("json") => lines.json().finish().with(allowed).try_init(),
        _ => lines.finish().with(allowed).try_init(),
    };
    // Fails only if logging is already set up, as in tests.
    drop(started);
}

/// Standard error behind a queue that never blocks. The program must call [`flush_log`] before it exits.
pub fn queued_stderr() -> BoxMakeWriter {
    static HAS_THREAD: OnceLock<bool> = OnceLock::new();
    if *HAS_THREAD.get_or_init(|| start_writer().is_ok()) {
        BoxMakeWriter::new(|| &STDERR)
    } else {
        BoxMakeWriter::new(std::io::stderr)
    }
}

fn start_writer() -> std::io::Result<()> {
    std::thread::Builder::new().name("log".into()).spawn(|| {
        loop {
            let lines = STDERR.drain_into(&mut std::io::stderr());
            if lines > 0 {
                tracing::warn!(lines, "dropped log lines, because standard error was not read in time");
            }
        }
    })?;
    // The default hook would block too, and keep a failed member from stopping.
    std::panic::set_hook(Box::new(|panic| {
        let (thread, trace) = (std::thread::current(), Backtrace::capture());
        let trace =
            if trace.status() == BacktraceStatus::Captured { trace.to_string() } else { String::new() };
        STDERR.push(format!("thread '{}' {panic}\n{trace}", thread.name().unwrap_or("<unnamed>")).as_bytes());
        flush_log();
    }));
    Ok(())
}
