//! Tests that start this program again as a child, and kill it while it writes, or that use up its open files.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail")]

mod install;
mod log;
mod open_files;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// A new child briefly shares its parent's file locks, so another test could find its own directory in use.
fn run_alone() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}
