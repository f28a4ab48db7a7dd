//! Injects faults into a real cluster and checks its guarantees.
//!
//! A run starts a cluster, drives it through the client library while injecting a seeded plan of faults,
//! waits for recovery, and checks the history and the final state.
//!
//! Invariants:
//! - The checkers ([`agora_checker`]) read only the history and the final state.
//! - The workload and the faults know nothing of each other.
//! - Faults never exceed what the cluster guarantees to survive, and a mishap leaves the means to repair it.

/// Like `println!`, but survives a closed pipe or terminal, because the cluster must still be stopped.
macro_rules! say {
    ($($what:tt)*) => { agora_admin::out::line(&format!($($what)*)) };
}

mod arguments;
mod cli;
mod collect;
pub mod faults;
mod liveness;
pub mod report;
mod run;
pub mod search;
pub mod subject;
pub mod workload;

pub use cli::{command, run, run_from};
