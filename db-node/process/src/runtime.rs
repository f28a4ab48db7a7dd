//! The async runtimes of a process that shares its machine with others.

use std::num::NonZero;

use tokio::runtime::{Builder, Runtime};

use crate::open_files;
use crate::priority::{Turn, let_others_go_first};

/// A runtime with workers for half of the machine's cores, at least one. The other half is for the threads that write, apply and
/// answer queries, and for the processes beside this one; more workers would only wake each other up. It may have as many
/// connections as the system lets this process have.
///
/// # Errors
/// The system gives no threads.
pub fn runtime() -> std::io::Result<Runtime> {
    open_files::raise_open_files();
    workers().build()
}

/// A second runtime, of as many workers that let the first one's go first: for what comes in crowds, so that whoever has little to
/// do does not wait behind it.
///
/// # Errors
/// The system gives no threads.
pub fn crowd_runtime() -> std::io::Result<Runtime> {
    workers().thread_name("crowd").on_thread_start(|| let_others_go_first(Turn::Second)).build()
}

fn workers() -> Builder {
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads((cores / 2).max(1)).enable_all();
    builder
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn a_crowd_lets_others_go_first() {
        let here = getpriority_process(None).unwrap();
        let crowd = crowd_runtime().unwrap();
        let there =
            crowd.block_on(async { tokio::spawn(async { getpriority_process(None).unwrap() }).await });
        assert!(there.unwrap() > here || here == 19);
    }
}
