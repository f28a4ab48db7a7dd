//! Thread priorities. An overloaded frontend must reject requests quickly, so its queued work runs at a lower one.

/// When a thread gets a processor while others want it, too. It loses nothing while there is time for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// After those that say no: a third of their time.
    Second,
    /// After those that work for a caller, too: a tenth.
    Last,
}

impl Turn {
    /// In steps of niceness, each of which leaves a thread four fifths of the time.
    #[cfg(target_os = "linux")]
    fn steps(self) -> i32 {
        match self {
            Turn::Second => 5,
            Turn::Last => 10,
        }
    }
}

/// From now on this thread, and those that it starts, let others go first. On systems where threads have no priorities of their own
/// nothing changes.
pub fn let_others_go_first(turn: Turn) {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(turn.steps()) {
        tracing::debug!(%error, ?turn, "can't lower this thread's priority");
    }
    #[cfg(not(target_os = "linux"))]
    let _ = turn;
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn a_thread_gives_way_with_those_that_it_starts_and_leaves_others_alone() {
        let before = getpriority_process(None).unwrap();
        let nicer = std::thread::spawn(|| {
            let_others_go_first(Turn::Last);
            std::thread::spawn(|| getpriority_process(None).unwrap()).join().unwrap()
        });
        assert_eq!(nicer.join().unwrap(), (before + Turn::Last.steps()).min(19));
        assert_eq!(getpriority_process(None).unwrap(), before);
    }
}
