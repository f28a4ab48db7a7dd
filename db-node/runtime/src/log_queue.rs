//! A bounded queue in front of standard error, so that a log collector that stops reading can't stop a server.

use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Further lines are dropped.
const QUEUED_BYTES_MAX: usize = 1 << 20;
/// How long an exit waits for the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) static STDERR: LogQueue = LogQueue::new();

pub(crate) struct LogQueue {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    lines: Vec<Vec<u8>>,
    /// This includes the lines that are being written.
    bytes: usize,
    /// The lines dropped since the log last said so.
    dropped: u64,
}

impl LogQueue {
    const fn new() -> LogQueue {
        LogQueue {
            state: Mutex::new(State { lines: Vec::new(), bytes: 0, dropped: 0 }),
            changed: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn push(&self, line: &[u8]) {
        let mut state = self.lock();
        if state.bytes + line.len() > QUEUED_BYTES_MAX {
            state.dropped += 1;
            drop(state);
            return count_dropped(1);
        }
        state.bytes += line.len();
        state.lines.push(line.to_vec());
        self.changed.notify_all();
    }

    /// Waits for lines and writes them. Returns how many others were dropped meanwhile.
    pub(crate) fn drain_into(&self, output: &mut dyn Write) -> u64 {
        let filled = self.changed.wait_while(self.lock(), |state| state.lines.is_empty());
        let lines = std::mem::take(&mut filled.unwrap_or_else(PoisonError::into_inner).lines);
        // One write for each line keeps it whole in a pipe that other processes share.
        count_dropped(lines.iter().filter(|line| output.write_all(line).is_err()).count() as u64);
        let mut state = self.lock();
        state.bytes -= lines.iter().map(Vec::len).sum::<usize>();
        self.changed.notify_all();
        std::mem::take(&mut state.dropped)
    }
}

/// `tracing-subscriber` writes each event in one call.
impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn count_dropped(lines: u64) {
    metrics::counter!("agora_log_lines_dropped_total").increment(lines);
}

/// Waits up to a second until the queued lines are written. Call it before the process exits.
pub fn flush_log() {
    drop(STDERR.changed.wait_timeout_while(STDERR.lock(), FLUSH_TIMEOUT, |state| state.bytes > 0));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_whole_lines_and_counts_them() {
        let (queue, mut output) = (LogQueue::new(), Vec::new());
        let line = |byte| vec![byte; QUEUED_BYTES_MAX / 2 - 1];
        (0..5).for_each(|byte| queue.push(&line(byte)));
        assert_eq!(queue.drain_into(&mut output), 3);
        queue.push(&line(5));
        assert_eq!(queue.drain_into(&mut output), 0);
        assert!(output == [0, 1, 5].map(line).concat());
    }
}
