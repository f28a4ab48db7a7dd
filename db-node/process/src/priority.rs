//! Thread priorities. An overloaded frontend must reject requests quickly, so its queued work runs at a lower one.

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
    #[cfg(target_os = "linux")]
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
    let _ = turn;
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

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
