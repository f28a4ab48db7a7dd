//! The async runtimes of a process.

use std::num::NonZero;

use tokio::runtime::{Builder, Runtime};

use crate::lifeline::is_launched;
use crate::open_files;
use crate::priority::{Turn, let_others_go_first};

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
}
