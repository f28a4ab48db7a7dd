//! Long work that is to leave the processors to those who serve: loading a snapshot.
//!
//! That takes two threads. Where members share a machine, a write would wait behind them at each of the dozen threads that it passes.

/// In steps of niceness. That leaves a thread all the time that nobody wants, and an eighth of what one gets that serves: it
/// never stands still.
#[cfg(target_os = "linux")]
const NICER_BY: i32 = 9;

/// From now on this thread, and those that it starts, give way. Where threads have no priorities of their own nothing changes.
fn give_way() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(NICER_BY) {
        tracing::debug!(%error, "can't lower this thread's priority");
    }
}

/// Does the work on a thread that gives way, and blocks until it is done: a thread of a pool could not get its priority back.
pub(crate) fn run<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    #[cfg(test)]
    if crate::simulation::executor::is_running() {
        return work();
    }
    let nicely = || {
        give_way();
        work()
    };
    let done = std::thread::scope(|scope| scope.spawn(nicely).join());
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_work_gives_way_and_who_waits_for_it_does_not() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let before = niceness();
        assert_eq!((run(niceness), niceness()), ((before + NICER_BY).min(19), before));
    }
}
