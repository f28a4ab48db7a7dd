//! Failpoints in a generation switch, at which tests inject crashes and disk errors.

use std::io;

/// The step just completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// The new generation's directory exists.
    Begun,
    /// Some of the records are written.
    Piece,
    /// The new generation is complete and durable.
    Durable,
    /// The new identity file exists under its temporary name.
    Prepared,
    /// It has replaced the old one.
    Current,
    /// The old generation is gone.
    Removed,
}

/// Called after each step. An error is treated as a disk error.
#[cfg(not(test))]
pub(super) fn reached(_: Step) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
type Watcher = Box<dyn FnMut(Step) -> io::Result<()>>;

#[cfg(test)]
thread_local! {
    static WATCHER: std::cell::RefCell<Option<Watcher>> = const { std::cell::RefCell::new(None) };
}

#[cfg(test)]
pub(super) fn reached(step: Step) -> io::Result<()> {
    WATCHER.with_borrow_mut(|watcher| watcher.as_mut().map_or(Ok(()), |watcher| watcher(step)))
}

/// Calls `watcher` at this thread's steps until the guard is dropped.
#[cfg(test)]
pub(super) fn watch(watcher: impl FnMut(Step) -> io::Result<()> + 'static) -> Watching {
    WATCHER.set(Some(Box::new(watcher)));
    Watching
}

#[cfg(test)]
pub(super) struct Watching;

#[cfg(test)]
impl Drop for Watching {
    fn drop(&mut self) {
        WATCHER.set(None);
    }
}
