//! The async runtimes of a process, and thread priorities. An overloaded frontend must reject requests quickly, so its
//! queued work runs at a lower priority.

use std::num::NonZero;

use tokio::runtime::{Builder, Runtime};

use crate::lifeline::is_launched;
use crate::open_files;

/// A runtime with a worker for each core, or a [`colocated_runtime`] under the local launcher. Raises the
/// limit on open files.
///
/// # Errors
/// Threads can't be spawned.
pub fn runtime() -> std::io::Result<Runtime> {
    open_files::raise_open_files();
    workers().build()
}

/// A runtime for a process that shares its machine with a whole cluster. It uses half of the cores, since
/// more workers would only add wake-ups.
///
/// # Errors
/// Threads can't be spawned.
pub fn colocated_runtime() -> std::io::Result<Runtime> {
    open_files::raise_open_files();
    workers().worker_threads(half_of_the_cores()).build()
}

/// A second runtime with lower-priority workers. Heavy clients run on it, so that light ones do not queue
/// behind them.
///
/// # Errors
/// Threads can't be spawned.
pub fn crowd_runtime() -> std::io::Result<Runtime> {
    workers().thread_name("crowd").on_thread_start(|| let_others_go_first(Turn::Second)).build()
}

fn workers() -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all();
    if is_launched() {
        builder.worker_threads(half_of_the_cores());
    }
    builder
}

fn half_of_the_cores() -> usize {
    (std::thread::available_parallelism().map_or(1, NonZero::get) / 2).max(1)
}

/// A lowered thread priority. It matters only when the CPU is contended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// Below the threads that reject requests: a third of their CPU share.
    Second,
    /// Below request handlers too: a tenth.
    Last,
}

impl Turn {
    /// Each step of niceness leaves a thread four fifths of its CPU share.
    fn niceness(self) -> i32 {
        match self {
            Turn::Second => 5,
            Turn::Last => 10,
        }
    }
}

/// Lowers the priority of this thread and of those that it spawns. Does nothing on systems without per-thread
/// niceness.
pub fn let_others_go_first(turn: Turn) {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(turn.niceness()) {
        tracing::debug!(%error, ?turn, "can't lower this thread's priority");
    }
    #[cfg(not(target_os = "linux"))]
    let _ = turn.niceness();
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn the_second_runtime_has_a_lower_priority() {
        let here = getpriority_process(None).unwrap();
        let crowd = crowd_runtime().unwrap();
        let there =
            crowd.block_on(async { tokio::spawn(async { getpriority_process(None).unwrap() }).await });
        assert!(there.unwrap() > here || here == 19);
    }

    #[test]
    fn a_lower_priority_is_inherited_and_spares_other_threads() {
        let before = getpriority_process(None).unwrap();
        let nicer = std::thread::spawn(|| {
            let_others_go_first(Turn::Last);
            std::thread::spawn(|| getpriority_process(None).unwrap()).join().unwrap()
        });
        assert_eq!(nicer.join().unwrap(), (before + Turn::Last.niceness()).min(19));
        assert_eq!(getpriority_process(None).unwrap(), before);
    }
}
