//! Records operations in memory for the checkers, and optionally in a file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use agora_clients::Error;
use parking_lot::Mutex;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use super::fault::FaultLine;
use super::{Event, Outcome};

/// The maximum number of operations in a run. The checkers need all of them in memory, so a run ends early at
/// this limit.
pub const EVENTS_MAX: usize = 5_000_000;

/// Bound on distinct error kinds. Real runs have far fewer.
const ERRORS_MAX: usize = 100;

/// Records a history from concurrent clients.
#[derive(Debug)]
pub struct Recorder {
    origin: Instant,
    most: usize,
    full: CancellationToken,
    state: Mutex<State>,
    sessions: AtomicU32,
}

#[derive(Debug, Default)]
struct State {
    events: Vec<Event>,
    counts: Counts,
    errors: BTreeMap<String, u64>,
    /// Of the calls that got no response, the start and the error of the one that began last.
    last_error: Option<(u64, String)>,
    file: Option<BufWriter<File>>,
    error: Option<io::Error>,
}

/// Operation counts by [`Outcome`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Succeeded.
    pub ok: u64,
    /// Failed without effect.
    pub fail: u64,
    /// Unknown outcome.
    pub info: u64,
}

impl Recorder {
    /// Creates a recorder that is [`full`](Self::full) after `most` operations, and also writes them to
    /// `file`.
    #[must_use]
    pub fn new(origin: Instant, most: usize, file: Option<File>) -> Self {
        Recorder {
            origin,
            most,
            full: CancellationToken::new(),
            state: Mutex::new(State { file: file.map(BufWriter::new), ..State::default() }),
            sessions: AtomicU32::new(0),
        }
    }

    /// Nanoseconds since the beginning of the run.
    pub fn now_ns(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Records a finished operation.
    pub fn add(&self, event: Event) {
        let mut state = self.state.lock();
        match event.outcome {
            Outcome::Ok => state.counts.ok += 1,
            Outcome::Fail => state.counts.fail += 1,
            Outcome::Info => state.counts.info += 1,
        }
        state.write(&event);
        state.events.push(event);
        if state.events.len() == self.most {
            self.full.cancel();
        }
    }

    /// Notes in the file what a fault did to `target`. No check reads it.
    pub fn add_fault(&self, at_ns: u64, target: &str, what: serde_json::Value) {
        self.state.lock().write(&FaultLine::new(at_ns, target.into(), what));
    }

    /// Allocates a number for a new login session.
    pub fn new_session(&self) -> u32 {
        self.sessions.fetch_add(1, Ordering::Relaxed)
    }

    /// Counts a call that got no response, even if it is then retried.
    pub fn add_error(&self, start_ns: u64, error: &Error) {
        // Strip what varies: the frontend, the attempts and the duration.
        let text = error.to_string();
        let kind = text.split([':', '(']).next().unwrap_or_default().trim().to_owned();
        let mut state = self.state.lock();
        if state.errors.len() < ERRORS_MAX || state.errors.contains_key(&kind) {
            *state.errors.entry(kind).or_default() += 1;
        }
        state.last_error = state.last_error.take().max(Some((start_ns, text)));
    }

    /// The error of a call that began at `from_ns` or later, and got no response.
    pub fn error_since(&self, from_ns: u64) -> Option<String> {
        self.state
            .lock()
            .last_error
            .clone()
            .filter(|(start_ns, _)| *start_ns >= from_ns)
            .map(|(_, error)| error)
    }

    /// Counts of calls without a response, by error kind.
    pub fn errors(&self) -> BTreeMap<String, u64> {
        self.state.lock().errors.clone()
    }

    /// Cancelled when no more operations should begin.
    pub fn full(&self) -> &CancellationToken {
        &self.full
    }

    /// The counts so far.
    pub fn counts(&self) -> Counts {
        self.state.lock().counts
    }

    /// Reads the operations so far, in completion order. Clients wait meanwhile.
    pub fn inspect<T>(&self, read: impl FnOnce(&[Event]) -> T) -> T {
        read(&self.state.lock().events)
    }

    /// Takes all operations, in completion order, and the result of writing the file.
    pub fn finish(&self) -> (Vec<Event>, io::Result<()>) {
        let mut state = self.state.lock();
        let flushed = state.file.take().map_or(Ok(()), |mut file| file.flush());
        let written = state.error.take().map_or(flushed, Err);
        (std::mem::take(&mut state.events), written)
    }
}

impl State {
    fn write(&mut self, line: &impl Serialize) {
        if let (None, Some(file)) = (&self.error, &mut self.file) {
            self.error = write_line(file, line).err();
        }
    }
}

fn write_line(file: &mut BufWriter<File>, line: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *file, line)?;
    file.write_all(b"\n")
}
