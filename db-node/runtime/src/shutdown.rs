//! Graceful shutdown on SIGTERM, Ctrl-C or the launcher's exit, and escalation on repeated signals.
//!
//! Signals are debounced, because one request often arrives twice: `timeout` signals its child and then the
//! process group, and Ctrl-C reaches every foreground process, some of which forward it.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::lifeline::watch_lifeline;

/// Signals within this time of an accepted one are ignored.
const DEBOUNCE: Duration = Duration::from_secs(1);
/// The shell's exit code for SIGINT.
const INTERRUPTED: i32 = 130;

/// A token that is cancelled when this process should stop. Another signal, a second or more later, exits
/// immediately and leaves cleanup to crash recovery. Programs with child processes use [`Shutdown`].
///
/// # Errors
/// The signal handlers can't be installed.
pub fn shutdown_signal() -> std::io::Result<CancellationToken> {
    let stop = CancellationToken::new();
    let mut signals = DebouncedSignals::listen(&[TERMINATE, INTERRUPT])?;
    watch_lifeline(stop.clone());
    let token = stop.clone();
    tokio::spawn(async move {
        let signal = signals.next().await;
        tracing::info!(signal, "stopping");
        token.cancel();
        exit_now(signals.next().await);
    });
    Ok(stop)
}

/// Two-stage shutdown, for a program that must always clean up child processes and temporary directories. The
/// default value listens to no signal.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    /// Cancelled by the first signal: shut down gracefully.
    pub stop: CancellationToken,
    /// Cancelled, after `stop`, by another signal a second or more later: stop waiting and kill the children.
    pub hurry: CancellationToken,
}

impl Shutdown {
    /// Listens for SIGTERM, SIGINT and, except under `nohup`, SIGHUP. As a last resort, the third signal
    /// exits immediately.
    ///
    /// # Errors
    /// The signal handlers can't be installed.
    pub fn listen() -> std::io::Result<Self> {
        let shutdown = Shutdown::default();
        let kinds: &[_] =
            if listens_to_hangups() { &[TERMINATE, INTERRUPT, HANGUP] } else { &[TERMINATE, INTERRUPT] };
        let mut signals = DebouncedSignals::listen(kinds)?;
        let Shutdown { stop, hurry } = shutdown.clone();
        tokio::spawn(async move {
            let signal = signals.next().await;
            tracing::info!(signal, "stopping");
            stop.cancel();
            let signal = signals.next().await;
            tracing::info!(signal, "repeated signal: cutting the graceful shutdown short");
            hurry.cancel();
            exit_now(signals.next().await);
        });
        Ok(shutdown)
    }
}

fn exit_now(signal: &str) -> ! {
    tracing::warn!(signal, "repeated signal: exiting immediately");
    crate::log_queue::flush_log();
    std::process::exit(INTERRUPTED)
}

type Kind = (&'static str, fn() -> SignalKind);
const TERMINATE: Kind = ("SIGTERM", SignalKind::terminate);
const INTERRUPT: Kind = ("SIGINT", SignalKind::interrupt);
const HANGUP: Kind = ("SIGHUP", SignalKind::hangup);

struct DebouncedSignals {
    signals: Vec<(&'static str, Signal)>,
    last: Option<Instant>,
}

impl DebouncedSignals {
    fn listen(kinds: &[Kind]) -> std::io::Result<Self> {
        let signals = kinds.iter().map(|(name, kind)| Ok((*name, signal(kind())?)));
        Ok(DebouncedSignals { signals: signals.collect::<std::io::Result<_>>()?, last: None })
    }

    /// The name of the next accepted signal.
    async fn next(&mut self) -> &'static str {
        loop {
            let received = poll_fn(|context| {
                let mut signals = self.signals.iter_mut();
                let received =
                    signals.find_map(|(name, signal)| signal.poll_recv(context).is_ready().then_some(*name));
                received.map_or(Poll::Pending, Poll::Ready)
            });
            let received = received.await;
            if self.accept(Instant::now()) {
                return received;
            }
        }
    }

    fn accept(&mut self, at: Instant) -> bool {
        let is_new = self.last.is_none_or(|last| at.duration_since(last) >= DEBOUNCE);
        if is_new {
            self.last = Some(at);
        }
        is_new
    }
}

/// False if SIGHUP is ignored, as under `nohup`. Also false if that is unknown, which keeps the inherited
/// disposition.
fn listens_to_hangups() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    ignored_signals(&status).is_some_and(|ignored| ignored & 1 == 0)
}

/// The mask of ignored signals, with SIGHUP in the lowest bit.
fn ignored_signals(status: &str) -> Option<u64> {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_debounced_to_one_per_second() {
        let mut signals = DebouncedSignals { signals: Vec::new(), last: None };
        let start = Instant::now();
        let sent_at_ms = [0, 1, 400, 999, 1_000, 1_400, 1_999, 2_000, 7_000];
        let accepted = sent_at_ms.map(|ms| signals.accept(start + Duration::from_millis(ms)));
        assert_eq!(accepted, [true, false, false, false, true, false, false, true, true]);
    }

    #[test]
    fn ignored_signals_are_parsed_from_proc_status() {
        assert_eq!(ignored_signals("SigBlk:\t00\nSigIgn:\t0000000000001000\nSigCgt:\t1\n"), Some(0x1000));
        assert_eq!(ignored_signals("SigIgn:\t0000000000000001\n"), Some(1));
        assert_eq!(ignored_signals("Name:\tx\n"), None);
    }
}
