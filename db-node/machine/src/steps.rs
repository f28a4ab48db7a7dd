//! Counts the rows and index entries that a thread reads, so that tests can assert a bound on a query's work.
//! Builds without debug assertions count nothing.

use std::cell::Cell;

thread_local! {
    static STEPS: Cell<usize> = const { Cell::new(0) };
}

/// Adds to this thread's count.
#[inline]
pub fn count(steps: usize) {
    if cfg!(debug_assertions) {
        STEPS.set(STEPS.get().wrapping_add(steps));
    }
}

/// The steps that `work` takes.
pub fn of(work: impl FnOnce()) -> usize {
    let before = STEPS.get();
    work();
    STEPS.get().wrapping_sub(before)
}
