//! The clock of an open loop, accurate to about 0.1 ms. tokio's timers have a resolution of 1 ms, which would
//! count as latency and release calls in bursts.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};

use tokio::sync::Semaphore;

/// A thread that gives each client in turn a permit for one call, until this is dropped.
pub struct Metronome {
    /// By client. A busy client's permits accumulate.
    pub permits: Vec<Arc<Semaphore>>,
    _running: mpsc::Sender<()>,
}

impl Metronome {
    pub fn start(mut due: Instant, spacing: Duration, clients: usize) -> io::Result<Self> {
        let permits: Vec<_> = (0..clients).map(|_| Arc::new(Semaphore::new(0))).collect();
        let (_running, dropped) = mpsc::channel();
        let metronome = Metronome { permits: permits.clone(), _running };
        thread::Builder::new().name("metronome".into()).spawn(move || {
            for client in permits.iter().cycle() {
                let wait = due.saturating_duration_since(Instant::now());
                if dropped.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
                client.add_permits(1);
                due += spacing;
            }
        })?;
        Ok(metronome)
    }
}
