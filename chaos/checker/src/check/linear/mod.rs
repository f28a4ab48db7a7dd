//! A linearizability checker. Each operation must appear to take effect at one instant between its call and
//! its response. One of unknown outcome may take effect at any time after its call, or never.
//!
//! Objects are checked separately, by Herlihy and Wing's locality theorem. The search is Wing and Gong's,
//! with Lowe's just-in-time linearization and pruning of equal configurations. It scans calls and responses
//! in time order and keeps every configuration (a state, plus the pending operations already linearized)
//! consistent with the responses so far. That set grows with concurrency, not with history length, so a
//! million operations are practical.
//!
//! - G. Lowe, *Testing for linearizability*, 2017.
//! - J. Wing, C. Gong, *Testing and verifying concurrent objects*, 1993.
//! - A. Horn, D. Kroening, *Faster linearizability checking via P-compositionality*, 2015.

mod configurations;
mod explain;
mod search;
mod shared;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::hash::Hash;

pub(super) use explain::explain;

/// The sequential specification of an object.
pub(super) trait Model {
    /// Equal states must behave identically.
    type State: Clone + Eq + Hash + Debug;
    /// An operation with its response, if known.
    type Op: Clone;

    fn initial(&self) -> Self::State;

    /// Returns the next state, or `None` if the response is impossible in `state`. For reads, the search
    /// calls [`reads`](Model::reads) instead.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State>;

    /// Whether the operation never changes the state.
    fn is_read(&self, op: &Self::Op) -> bool;

    /// Whether a read's response is possible in `state`.
    fn reads(&self, state: &Self::State, op: &Self::Op) -> bool {
        self.step(state, op).is_some()
    }

    /// Formats a state for a report.
    fn describe(&self, state: &Self::State) -> String {
        format!("{state:?}")
    }
}

/// An operation on one object, with its call and response times.
#[derive(Clone, Debug)]
pub(super) struct Operation<O> {
    pub op: O,
    /// Its index in the history.
    pub index: usize,
    pub start_ns: u64,
    /// `None`: it may take effect at any later moment, or never.
    pub end_ns: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Linearizable,
    Violation(Evidence),
    /// The search exceeded its configuration limit.
    Undecided,
}

/// The smallest counterexample found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Evidence {
    /// The possible states at its start.
    pub before: Vec<String>,
    /// History indices of its operations, and of those that produced the starting states.
    pub operations: Vec<usize>,
    /// The operation whose response no configuration allows.
    pub last: usize,
}
